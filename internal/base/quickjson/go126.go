//go:build !go1.27 && !goexperiment.jsonv2

package quickjson

import "github.com/go-json-experiment/json/v1"

func unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }
