package eventstore

import (
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/base/personal"
)

// plainJSON is json.Marshal, except that it refuses a value that would be stored as something else, or that is tagged
// as personal data.
func plainJSON(v any) ([]byte, error) {
	if _, isBytes := v.([]byte); isBytes {
		return nil, errors.New("a []byte would be stored as a base64 string: pass JSON as a json.RawMessage, " +
			"and put other bytes into Data or Metadata")
	}
	if field := personal.InPlainJSON(v); field != "" {
		return nil, fmt.Errorf("field %s is tagged personal, but would be stored in plaintext: "+
			"only the data of an event from a typed.Registry is encrypted", field)
	}
	return jsonshape.Marshal(v)
}
