//go:build go1.27 || goexperiment.jsonv2

package quickjson

import "encoding/json"

func unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }
