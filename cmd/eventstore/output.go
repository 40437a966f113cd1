package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"
)

// output has the flag of the commands that print tables.
type output struct {
	Output string `short:"o" enum:"auto,table,json" default:"auto" placeholder:"FORMAT" help:"Output format: table, or json for one JSON object per line (default: table on a terminal, otherwise json)."`
}

func (o output) isTable(std streams) bool {
	return o.Output == "table" || o.Output != "json" && std.outTerminal
}

// outputBuffer is the size of the buffer of commands that print much. Each write to the standard output starts a
// goroutine (see program.AbandonAfter), which with 4 KiB would make read 15% slower.
const outputBuffer = 16 << 10

// tableRows is how many rows a table keeps in memory to align them.
const tableRows = 1000

// table prints rows. A row is a struct whose fields have json tags. The tags are also the names of the columns.
type table struct {
	json *json.Encoder     // nil for text
	text *tabwriter.Writer // nil for JSON
	rows int
}

// table returns a table on the standard output. The caller must flush it.
func (o output) table(std streams) *table {
	if o.isTable(std) {
		return &table{text: tabwriter.NewWriter(std.out, 0, 0, 2, ' ', 0)}
	}
	return &table{json: newEncoder(std.out)}
}

// printRows prints a whole table.
func printRows[Row any](o output, std streams, rows ...Row) error {
	t := o.table(std)
	for _, row := range rows {
		if err := t.add(row); err != nil {
			return err
		}
	}
	return t.flush()
}

// printRecord prints one row. As a table it has a line for each field.
func printRecord(o output, std streams, row any) error {
	t := o.table(std)
	if t.json != nil {
		return t.add(row)
	}
	names, cells := columns(row)
	for i, name := range names {
		if _, err := fmt.Fprintf(t.text, "%s\t%s\n", name, cells[i]); err != nil {
			return err
		}
	}
	return t.flush()
}

func columns(row any) (names, cells []string) {
	v := reflect.ValueOf(row)
	for i := range v.NumField() {
		names, cells = append(names, heading(v.Type().Field(i).Tag.Get("json"))), append(cells, cell(v.Field(i)))
	}
	return names, cells
}

func (t *table) add(row any) error {
	if t.json != nil {
		return t.json.Encode(row)
	}
	names, cells := columns(row)
	text := strings.Join(cells, "\t") + "\n"
	if t.rows == 0 {
		text = strings.Join(names, "\t") + "\n" + text
	}
	_, err := io.WriteString(t.text, text)
	if t.rows++; err == nil && t.rows%tableRows == 0 {
		return t.flush()
	}
	return err
}

func (t *table) flush() error {
	if t.text == nil {
		return nil
	}
	return t.text.Flush()
}

// heading converts a json tag such as "lastEvent,omitempty" to LAST EVENT.
func heading(tag string) string {
	name, _, _ := strings.Cut(tag, ",")
	var b strings.Builder
	for _, r := range name {
		if unicode.IsUpper(r) {
			b.WriteByte(' ')
		}
		b.WriteRune(unicode.ToUpper(r))
	}
	return b.String()
}

// cell returns the text of a value in a table. A value that is missing is a hyphen.
func cell(v reflect.Value) string {
	if v = reflect.Indirect(v); !v.IsValid() {
		return "-"
	}
	text := fmt.Sprint(v.Interface())
	switch value := v.Interface().(type) {
	case time.Time:
		if text = ""; !value.IsZero() {
			text = value.UTC().Format(time.RFC3339)
		}
	case []string:
		text = strings.Join(value, ",")
	case json.RawMessage:
		text = string(value)
	case float64:
		text = strconv.FormatFloat(value, 'f', -1, 64)
	}
	if text == "" {
		return "-"
	}
	return printable(text)
}

// counted returns a string such as "1 event" or "2 events".
func counted(n int64, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprint(n, " ", thing)
}

// printable returns text with escapes such as \x1b for all that a terminal may take for a command: control characters,
// changes of the direction of writing, and bytes that are not UTF-8.
func printable(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		part := text[:size]
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || r == utf8.RuneError && size == 1 {
			part = strings.Trim(strconv.QuoteToASCII(part), `"`)
		}
		b.WriteString(part)
		text = text[size:]
	}
	return b.String()
}

// newEncoder returns an encoder for lines of JSON that are safe on a terminal.
func newEncoder(w io.Writer) *json.Encoder {
	e := json.NewEncoder(escapingWriter{w})
	e.SetEscapeHTML(false)
	return e
}

// escapingWriter escapes the control characters in JSON that the json package leaves as they are: U+007F to U+009F. A
// terminal may take them for commands.
type escapingWriter struct{ to io.Writer }

// Write implements io.Writer. An Encoder calls it once for each value.
func (w escapingWriter) Write(value []byte) (int, error) {
	if _, err := w.to.Write(escapeControls(value)); err != nil {
		return 0, err
	}
	return len(value), nil
}

func escapeControls(value []byte) (escaped []byte) {
	isControl := func(r rune) bool { return r >= 0x7F && r <= 0x9F }
	if !bytes.ContainsFunc(value, isControl) {
		return value
	}
	for _, r := range string(value) {
		if isControl(r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, r)
		} else {
			escaped = utf8.AppendRune(escaped, r)
		}
	}
	return escaped
}
