package typed

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/base/nilerror"
	"github.com/goeventstore/eventstore/internal/base/personal"
)

// This file keeps personal data from bypassing encryption: nested in another field, written under another JSON key, or
// quoted in an error message.

// exposedField returns the name of a personal field in v that will not be encrypted, or "" if there is none.
func exposedField(v any, encrypted []personalField, isJSON bool) string {
	isEncrypted := func(index []int) bool {
		return slices.ContainsFunc(encrypted, func(f personalField) bool { return slices.Equal(f.index, index) })
	}
	leadsToEncrypted := func(index []int) bool {
		return slices.ContainsFunc(encrypted, func(f personalField) bool {
			return len(index) < len(f.index) && slices.Equal(f.index[:len(index)], index)
		})
	}
	return personal.Exposed(v, isJSON, isEncrypted, leadsToEncrypted)
}

// checkJSONKeys returns an error if a personal field of v is written under a JSON name other than its own, as a custom
// MarshalJSON might do. The data would not be encrypted there.
func checkJSONKeys(v any, fields []personalField, all jsonmember.Object) error {
	event := reflect.Indirect(reflect.ValueOf(v))
	if len(fields) == 0 || !event.IsValid() {
		return nil
	}

	mayLeak := jsonshape.EncodesItself(event.Type())
	names := make([]string, 0, 8)

	for _, f := range fields {
		if value, err := event.FieldByIndexErr(f.index); err == nil && !value.IsZero() {
			mayLeak = mayLeak || !f.hasOwnKey || all.Get(f.key) == nil
			names = append(names, f.name)
		}
	}
	if !mayLeak || len(names) == 0 {
		return nil
	}
	// To find a leak, zero the personal fields and encode the event again. If the value under a non-personal JSON key
	// changes, it depended on personal data.
	for _, f := range fields {
		event = without(event, f.index)
	}
	if sameOtherKeys(event.Interface(), fields, all) || sameOtherKeys(event.Addr().Interface(), fields, all) {
		return nil
	}
	return fmt.Errorf("the personal data of %s would be stored in plaintext under another JSON key: name the embedded field, "+
		"remove the option embed, and make MarshalJSON or MarshalJSONTo write each personal field only under its own JSON key, "+
		"even when it is zero",
		strings.Join(names, " or "))
}

// without returns a copy of v in which the field at the given index path is zero.
func without(v reflect.Value, index []int) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	switch {
	case len(index) == 0 || v.IsZero():
	case v.Kind() == reflect.Pointer:
		c.Set(without(v.Elem(), index).Addr())
	default:
		c.Set(v)
		f := jsonshape.Field(c, index[0])
		f.Set(without(f, index[1:]))
	}
	return c
}

func sameOtherKeys(blank any, fields []personalField, all jsonmember.Object) bool {
	defer func() { _ = recover() }() // MarshalJSON may panic on a nil field. After recovering, we return false.

	data, err := json.Marshal(blank)
	rest, isObject := jsonmember.Parse(data)
	if err != nil || !isObject {
		return false
	}

	for _, m := range all {
		isPersonal := slices.ContainsFunc(fields, func(f personalField) bool { return f.key == m.Key })
		if !isPersonal && !bytes.Equal(m.Value, rest.Get(m.Key)) {
			return false
		}
	}
	return true
}

// redactErrors wraps an encoding or decoding function so that its errors and panics do not quote personal data.
func redactErrors[In, Out any](f func(In) (Out, error)) func(In) (Out, error) {
	return func(in In) (Out, error) {
		defer func() {
			switch v := recover().(type) {
			case nil:
			case runtime.Error:
				panic(v)
			default:
				panic(fmt.Sprintf("typed: panic with a value of type %T, %s", v, omittedMessage))
			}
		}()

		out, err := f(in)
		if err != nil {
			err = discreetError{err}
		}
		return out, err
	}
}

const omittedMessage = "whose message is omitted because it may contain personal data"

// discreetError hides the text of an error, which may quote personal data. It has no Unwrap method, because some
// loggers print every wrapped error.
type discreetError struct{ cause error }

func (e discreetError) Error() string {
	if loss, ok := nilerror.As[*jsonshape.LossError](e.cause); ok {
		return loss.Error()
	}
	if wrong, ok := nilerror.As[*json.UnmarshalTypeError](e.cause); ok {
		return fmt.Sprintf("a JSON value does not fit the Go type %v: use errors.As to get the %T, %s",
			wrong.Type, wrong, omittedMessage)
	}

	cause := e.cause
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	return fmt.Sprintf("error of type %T, %s: use errors.As to get it", cause, omittedMessage)
}

func (e discreetError) Is(target error) bool { return errors.Is(e.cause, target) }
func (e discreetError) As(target any) bool   { return errors.As(e.cause, target) }
