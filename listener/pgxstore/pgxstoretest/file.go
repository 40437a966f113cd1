package pgxstoretest

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// The file of CheckVersion is a stored format, and so is everything that goes into its digests.

const (
	header = "# The rows that a model makes of a sample, kept by CheckVersion. Never regenerate this file: raise the version.\n"

	byteOrderMark = "\ufeff"
	maxFileSize   = 64 << 20
)

// file is a parsed file of CheckVersion.
type file struct {
	name    string
	content string
	lines   map[key][]line // a merge can leave several lines with one key
}

// key says to which builds and which events a line applies.
type key struct {
	shape  string // the column of read_models, which covers the version, the DDL and the categories
	events string // a digest of the events so far, with the number of handlers of each
}

// line records the tables after one event.
type line struct {
	key
	number  int                    // in the file, or 0 for a new line
	event   string                 // only for people
	rows    string                 // a digest of all rows, without the columns that are left out
	leftOut map[string]instability // by table and column
}

// instability is the reason why a column is left out, as the file spells it.
type instability string

const (
	varies  instability = "varies"   // it was different in each run
	mayVary instability = "may-vary" // it was different in some runs, or had the date of that day
)

func (l line) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "%s %s events=%s rows=%s", l.shape, l.event, l.events, l.rows)
	for _, column := range slices.Sorted(maps.Keys(l.leftOut)) {
		fmt.Fprintf(&text, " %s=%q", l.leftOut[column], column)
	}
	return text.String()
}

const (
	quotedPattern  = `"(?:[^"\\]|\\.)*"`
	leftOutPattern = `\s+(varies|may-vary)=(` + quotedPattern + `)`
)

var (
	lineEnd     = lazy.Regexp(`\r\n|\r|\n`)
	leftOutText = lazy.Regexp(leftOutPattern)
	lineText    = lazy.Regexp(`^(\S+)\s+(\d+@` + quotedPattern + `\s+` + quotedPattern + `)` +
		`\s+events=([0-9a-f]{16})\s+rows=([0-9a-f]{16})((?:` + leftOutPattern + `)*)(?:\s+#.*)?$`)
)

// readFile reads and parses a file. A missing file is empty.
func readFile(name string) (file, error) {
	f := file{name: name, lines: make(map[key][]line)}
	data, err := readStart(name, maxFileSize+1)
	f.content = string(data)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return f, nil
	case err != nil:
		return f, fmt.Errorf("cannot read the file: %w", err)
	case len(data) > maxFileSize:
		return f, fmt.Errorf("the file is larger than %d MiB: pass the name of a file that only CheckVersion writes", maxFileSize>>20)
	case strings.Contains(f.content, "\x00"):
		return f, errors.New("the file is UTF-16 or binary: save it as UTF-8")
	}

	for i, text := range lineEnd().Split(f.content, -1) {
		text = strings.TrimSpace(strings.TrimPrefix(text, byteOrderMark)) // concatenated files can have several marks
		if text == "" || text[0] == '#' {
			continue
		}

		l, ok := parseLine(text)
		if !ok {
			return f, fmt.Errorf("line %d is neither a line of CheckVersion nor a # comment: %.200q. "+
				"Correct it, or after a merge conflict, remove the markers and keep the lines of both sides", i+1, text)
		}
		l.number = i + 1
		f.lines[l.key] = append(f.lines[l.key], l)
	}
	return f, nil
}

func readStart(name string, limit int64) ([]byte, error) {
	f, err := os.Open(name) //nolint:gosec // the caller names it
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.LimitReader(f, limit))
}

// parseLine rejects any unknown syntax, so that a later release can give it a meaning.
func parseLine(text string) (l line, ok bool) {
	parts := lineText().FindStringSubmatch(text)
	if parts == nil {
		return l, false
	}

	l = line{
		key:     key{shape: parts[1], events: parts[3]},
		event:   parts[2],
		rows:    parts[4],
		leftOut: make(map[string]instability),
	}
	for _, found := range leftOutText().FindAllStringSubmatch(parts[5], -1) {
		column, err := strconv.Unquote(found[2])
		if err != nil {
			return l, false
		}
		l.leftOut[column] = instability(found[1])
	}
	return l, true
}

// add appends lines to the file, with the line ending that it has. The old lines are never rewritten, so a full disk
// cannot destroy them.
func (f file) add(lines []line) error {
	var text strings.Builder
	switch {
	case f.content == "":
		text.WriteString(header)
	case !strings.HasSuffix(f.content, "\n"):
		text.WriteString("\n")
	}
	for _, l := range lines {
		text.WriteString(l.String() + "\n")
	}

	added := text.String()
	if strings.Contains(f.content, "\r\n") {
		added = strings.ReplaceAll(added, "\n", "\r\n")
	}

	if err := os.MkdirAll(filepath.Dir(f.name), 0o755); err != nil { //nolint:gosec // like other source files
		return err
	}
	out, err := os.OpenFile(f.name, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644) //nolint:gosec // like other source files
	if err != nil {
		return err
	}
	_, err = out.WriteString(added)
	return errors.Join(err, out.Close())
}
