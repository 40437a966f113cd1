package main

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// Go 1.27 stores this field under another key than Go 1.26, so 5b6692f7 gives its snapshots and epochs another checksum there.
func TestTheChecksumOfAFieldThatGoHasMoved(t *testing.T) {
	type state struct {
		A int `json:"€"`
	}
	wantSum, wantDescription := "7e3973c2", "(struct A false `json:\"€\"`(int))"
	if reflect.TypeFor[json.RawMessage]().PkgPath() == "encoding/json/jsontext" {
		wantSum, wantDescription = "0b57e646", "(struct A false `json:\"€\"`v2(int))"
	}
	sum, _, err := jsonshape.Of(reflect.TypeFor[state]())
	if err != nil {
		t.Fatal(err)
	}
	description := jsonshape.Describe(reflect.TypeFor[state]())
	if sum != wantSum || description != wantDescription {
		t.Errorf("got %q, %q; want %q, %q", sum, description, wantSum, wantDescription)
	}
}
