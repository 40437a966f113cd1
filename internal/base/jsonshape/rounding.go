package jsonshape

import (
	"bytes"
	"encoding/json"
	"math/big"
	"reflect"
	"strconv"
)

// maxExact is the number up to which a float64 holds every integer. JSON reads each number in an interface as one.
const maxExact = 1 << 53

// mayBeRounded reports whether v, which has no methods that encode it, needs the check of hasRoundedInteger.
func mayBeRounded(v reflect.Value) bool {
	switch {
	case v.CanUint():
		return v.Uint() > maxExact
	case v.CanInt():
		return v.Int() > maxExact || v.Int() < -maxExact
	}
	return v.Type() == reflect.TypeFor[json.Number]()
}

// hasRoundedInteger reports whether JSON has an integer that changes when it is read as a float64.
func hasRoundedInteger(data []byte) bool {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	for {
		token, err := decoder.Token()
		if err != nil {
			return false
		}
		if number, isNumber := token.(json.Number); isNumber && isRounded(number) {
			return true
		}
	}
}

func isRounded(number json.Number) bool {
	integer, isInteger := new(big.Int).SetString(number.String(), 10)
	if !isInteger {
		return false
	}

	// A large float64 is written as the shortest digits that identify it, which are not its exact value.
	nearest, accuracy := integer.Float64()
	return accuracy != big.Exact && strconv.FormatFloat(nearest, 'f', -1, 64) != number.String()
}
