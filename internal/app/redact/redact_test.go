package redact_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/redact"
)

// pgxError and pqError have the fields and messages of the errors of pgx and lib/pq.
type (
	pgxError struct{ Severity, Code, Message, TableName, ColumnName string }
	pqError  struct{ Code, Message, Table, Column string }
)

func (e *pgxError) Error() string {
	return e.Severity + ": " + e.Message + " (SQLSTATE " + e.Code + ")"
}
func (e *pgxError) SQLState() string { return e.Code }
func (e *pqError) Error() string     { return "pq: " + e.Message }
func (e *pqError) SQLState() string  { return e.Code }

// reworded wraps an error without repeating its text.
type reworded struct {
	text string
	err  error
}

func (e reworded) Error() string { return e.text }
func (e reworded) Unwrap() error { return e.err }

func TestQuotedValuesAreLeftOut(t *testing.T) {
	const refused, end = "the database refused a value with SQLSTATE 22007", " [see the log for the value]"
	const message = "invalid input syntax for type date: \"Jürgen\n (SQLSTATE 22000) ERROR: \""
	english := &pgxError{Severity: "ERROR", Code: "22007", Message: `invalid input syntax for type date: "Jürgen"`}
	german := &pgxError{Severity: "FEHLER", Code: "22007", Message: "ungültige Eingabesyntax für Typ date: »Jürgen«"}
	duplicate := &pgxError{Severity: "ERROR", Code: "23505", Message: `duplicate key value violates unique constraint "names"`}
	var event struct {
		Born time.Time
		Age  int8
	}
	decode := func(data string) error { return json.Unmarshal([]byte(data), &event) }
	for name, c := range map[string]struct {
		err  error
		want string
	}{
		"pgx":                 {fmt.Errorf("add: %w", &pgxError{"ERROR", "22007", message, "people", "born"}), "add: " + refused + `, table "people", column "born"` + end},
		"lib/pq":              {fmt.Errorf("add: %w", &pqError{"22007", message, "people", ""}), "add: " + refused + `, table "people"` + end},
		"another language":    {fmt.Errorf("add: %w", german), "add: " + refused + end},
		"not wrapped":         {errors.New("add: " + english.Error()), "add: " + refused + end},
		"lib/pq, not wrapped": {errors.New(`add: pq: invalid input syntax for type date: "Jürgen" (22007)`), "add: " + refused + end},
		"a search":            {errors.New(`ERROR: syntax error in tsquery: "Jürgen M" (SQLSTATE 42601)`), "ERROR: syntax error in tsquery" + end},
		"a scan of pgx":       {errors.New(`can't scan into dest[0] (col: born): 19840723000 is greater than maximum value for int32`), "can't scan into dest[0]" + end},
		"a scan":              {errors.New(`sql: converting driver.Value type string ("Jürgen") to a int`), "sql: converting driver.Value type" + end},
		"both":                {errors.New("add: " + german.Error()), refused + end},
		"only the message":    {reworded{"add: " + english.Message, english}, "add: " + refused + end},
		"twice":               {errors.Join(english, fmt.Errorf("send: %w", english)), refused + end},
		"after another error": {errors.Join(duplicate, english), refused + end},
		"an argument":         {errors.New(`add: failed to encode args[2]: unable to encode "Jürgen" into binary format`), "add: failed to encode args[2]" + end},
		"QueueOne":            {errors.New(`got 0 in the queued statement "DELETE FROM t WHERE n = 'Jürgen'"`), "got 0 in the queued statement" + end},
		"COPY":                {errors.New(`ERROR: COPY from stdin failed: unable to encode "Jürgen"`), "ERROR: COPY from stdin failed: unable to encode" + end},
		"a time":              {fmt.Errorf("decode: %w", decode(`{"Born": "23.07.1984"}`)), "decode: parsing time" + end},
		"a number":            {decode(`{"Age": 1984}`), "number does not fit int8: json: cannot unmarshal" + end},
		"a string":            {fmt.Errorf("decode: %w", decode(`{"Age": "Jürgen"}`)), "decode: string does not fit int8: json: cannot unmarshal" + end},
		"an UnmarshalJSON":    {&json.UnmarshalTypeError{Value: "Jürgen M", Type: reflect.TypeFor[bool]()}, "a value does not fit bool: json: cannot unmarshal" + end},
		"a quoted number":     {errors.New(`json: invalid use of ,string struct tag, trying to unmarshal "Jürgen" into int`), "json: invalid use of ,string struct tag, trying to unmarshal" + end},
		"json/v2":             {errors.New(`json: unable to unmarshal JSON number 1984 into Go int8`), "json: unable to unmarshal" + end},
		"json/v2, encoding":   {errors.New(`json: cannot marshal from Go float64 within "/Jürgen"`), "json: cannot marshal" + end},
		"jsontext":            {errors.New(`jsontext: duplicate object member name "Jürgen"`), "jsontext:" + end},

		"another class":       {duplicate, duplicate.Error()},
		"the handler's words": {reworded{"the date is wrong", english}, "the date is wrong"},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, c.want, redact.Error(c.err))
			require.Equal(t, c.want, redact.Error(errors.New(c.want)), "a stored text can be stored again")
		})
	}
}

// The words of these errors, and which of them quote the value, depend on the version of Go.
func TestErrorsOfJSONQuoteNoValues(t *testing.T) {
	var event struct {
		Size   int    `json:",string"`
		Name   string `json:",string"`
		Agreed bool   `json:",string"`
		Number json.Number
		Large  big.Int
		ByName map[string]int
		ByID   map[int8]int
		Photos map[string][]byte
	}
	for _, data := range []string{
		`{"Size": "x 1984"}`, `{"Size": "1 1984"}`, `{"Name": "1984"}`, `{"Agreed": "1984"}`, `{"Number": "x1984"}`, `{"Large": "x1984"}`,
		`{"ByName": {"1984": true}}`, `{"ByID": {"x 1984": 1}}`, `{"Photos": {"1984": "?"}}`, `{"ByName": {"1984": ?}}`,
	} {
		err := json.Unmarshal([]byte(data), &event)
		require.Error(t, err, data)
		require.NotContains(t, redact.Error(err), "1984")
	}
	_, err := json.Marshal(json.Number("x1984"))
	require.ErrorContains(t, err, "1984")
	require.NotContains(t, redact.Error(err), "1984")
}
