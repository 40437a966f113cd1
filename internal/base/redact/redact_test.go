package redact_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/redact"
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
		Size int `json:",string"`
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
		"COPY":                {errors.New(`ERROR: COPY from stdin failed: unable to encode "Jürgen"`), "ERROR: COPY from stdin failed: unable to encode" + end},
		"a time":              {fmt.Errorf("decode: %w", decode(`{"Born": "23.07.1984"}`)), "decode: parsing time" + end},
		"a number":            {decode(`{"Age": 1984}`), "json: cannot unmarshal number into Go struct field .Age of type int8"},
		"a quoted number":     {decode(`{"Size": "Jürgen"}`), "json: invalid use of ,string struct tag, trying to unmarshal" + end},

		"another class":       {duplicate, duplicate.Error()},
		"the handler's words": {reworded{"the date is wrong", english}, "the date is wrong"},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, c.want, redact.Error(c.err))
			require.Equal(t, c.want, redact.Error(errors.New(c.want)), "a stored text can be stored again")
		})
	}
}
