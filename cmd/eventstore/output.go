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

// output holds the --output flag of commands that print tables.
type output struct {
	Output string `short:"o" enum:"auto,table,json" default:"auto" placeholder:"FORMAT" help:"Output format: table, or json for one JSON object per line (default: table on a terminal, otherwise json)."`
}

func (o output) isTable(std stdio) bool {
	tableByDefault := o.Output != "json" && std.outTerminal
	return o.Output == "table" || tableByDefault
}

// outputBuffer is the buffer size for commands that print a lot. Each write to standard output starts a goroutine (see
// program.AbandonAfter), so small writes are costly: a 4 KiB buffer makes the read command 15% slower.
const outputBuffer = 16 << 10

// tableRows is how many rows a table buffers to align its columns before it prints them.
const tableRows = 1000

// table prints rows as aligned text or as JSON Lines. Each row is a struct, whose json tags also provide the column
// headings.
type table struct {
	json *json.Encoder     // nil when printing text
	text *tabwriter.Writer // nil when printing JSON
	rows int
}

// table returns a table that prints to standard output in the selected format. The caller must flush it.
func (o output) table(std stdio) *table {
	if o.isTable(std) {
		return &table{text: tabwriter.NewWriter(std.out, 0, 0, 2, ' ', 0)}
	}
	return &table{json: newEncoder(std.out)}
}

// printRows prints a whole table.
func printRows[Row any](o output, std stdio, rows ...Row) error {
	t := o.table(std)
	for _, row := range rows {
		if err := t.add(row); err != nil {
			return err
		}
	}
	return t.flush()
}

// printRecord prints a single row. In table format, each field goes on its own line.
func printRecord(o output, std stdio, row any) error {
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
		names = append(names, heading(v.Type().Field(i).Tag.Get("json")))
		cells = append(cells, cell(v.Field(i)))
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
	t.rows++
	if err == nil && t.rows%tableRows == 0 {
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

// cell formats a value for a table. A nil or empty value is shown as a hyphen.
func cell(v reflect.Value) string {
	if v = reflect.Indirect(v); !v.IsValid() {
		return "-"
	}

	text := fmt.Sprint(v.Interface())
	switch value := v.Interface().(type) {
	case time.Time:
		text = ""
		if !value.IsZero() {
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

// printable makes text safe to print on a terminal. It replaces control characters, bidirectional text controls and
// invalid UTF-8 with escapes such as \x1b, so that the terminal cannot interpret them as commands.
func printable(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		part := text[:size]
		isInvalid := r == utf8.RuneError && size == 1
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || isInvalid {
			part = strings.Trim(strconv.QuoteToASCII(part), `"`)
		}
		b.WriteString(part)
		text = text[size:]
	}
	return b.String()
}

// newEncoder returns a JSON encoder whose output is safe to print on a terminal.
func newEncoder(w io.Writer) *json.Encoder {
	e := json.NewEncoder(escapingWriter{w})
	e.SetEscapeHTML(false)
	return e
}

// escapingWriter escapes the control characters U+007F to U+009F in JSON output. encoding/json leaves them unescaped,
// but a terminal may interpret them as commands.
type escapingWriter struct{ to io.Writer }

// Write implements io.Writer. It expects a whole JSON value per call, which is how json.Encoder writes.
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
