package formats

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

const (
	header = `# What stored events can contain, kept by CheckFormats. Never regenerate this file, or replace text in it.
# To give up a line, write "dropped" before it.

`
	byteOrderMark = "\ufeff"
	maxFileSize   = 64 << 20
)

// file is a parsed schema file, which lists the JSON fields of each event type. It keeps enough detail to be written
// back byte for byte.
type file struct {
	start   string // the byte-order mark, if it has one
	rows    []row
	lineEnd string // the line ending to use for new rows
}

// row is one line of text in the schema file.
type row struct {
	text                 string // includes the line ending
	line                        // the parsed entry; zero if the text is blank or a comment
	isDropped, isComment bool
}

const (
	quotedPattern = `"(?:[^"\\]|\\.)*"`
	pathPattern   = quotedPattern + `(?:\.(?:[a-z0-9_$@-]+|` + quotedPattern + `))*`
	kindPattern   = `(?:[^"#]|` + quotedPattern + `)+?`
)

var (
	eventPath = lazy.Regexp(`^` + quotedPattern + `$`)
	rowOfText = lazy.Regexp(`[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+`)
	rowOfLine = lazy.Regexp(`^(dropped\s+)?(` + pathPattern + `)\s+(` + kindPattern + `)(?:\s+#.*)?$`)
)

// read reads and parses a file. If the file is missing or empty, the result contains only the standard header.
func read(name string) (file, error) {
	f, err := os.Open(name) //nolint:gosec // the caller names it
	if errors.Is(err, fs.ErrNotExist) {
		return parse(header)
	}
	if err != nil {
		return file{}, fmt.Errorf("cannot read the file: %w", err)
	}
	defer func() { _ = f.Close() }()

	data, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	switch {
	case err != nil:
		return file{}, fmt.Errorf("cannot read the file: %w", err)
	case len(data) > maxFileSize:
		return file{}, fmt.Errorf("the file is larger than %d MiB: pass the name of a file that only CheckFormats writes",
			maxFileSize>>20)
	case len(data) == 0:
		return parse(header)
	}
	return parse(string(data))
}

func parse(content string) (file, error) {
	if strings.Contains(content, "\x00") {
		return file{}, errors.New("the file is UTF-16 or binary: save it as UTF-8")
	}

	f := file{lineEnd: "\n"}
	if strings.Contains(content, "\r\n") {
		f.lineEnd = "\r\n"
	}
	if strings.HasPrefix(content, byteOrderMark) {
		f.start = byteOrderMark
	}

	for i, text := range rowOfText().FindAllString(content[len(f.start):], -1) {
		r, err := parseRow(text)
		if err != nil {
			return file{}, fmt.Errorf("line %d %w", i+1, err)
		}
		f.rows = append(f.rows, r)
	}
	return f, nil
}

// parseRow parses one line of text. It rejects any unknown syntax, so that a later release can give it a meaning.
func parseRow(text string) (row, error) {
	// Concatenated files can have a byte-order mark in the middle.
	trimmed := strings.TrimSpace(strings.TrimPrefix(text, byteOrderMark))
	if trimmed == "" || trimmed[0] == '#' {
		return row{text: text, isComment: trimmed != ""}, nil
	}

	parts := rowOfLine().FindStringSubmatch(trimmed)
	if parts == nil {
		return row{}, fmt.Errorf("is neither a format nor a # comment: %.200q. "+
			"Correct it, or after a merge conflict, remove the markers and keep the lines of both sides", trimmed)
	}

	l := line{path: parts[2], kind: parts[3]}
	if !utf8.ValidString(l.String()) {
		return row{}, fmt.Errorf("is not UTF-8: %.200q. Save the file as UTF-8", trimmed)
	}
	return row{text: text, line: l, isDropped: parts[1] != ""}, nil
}

// with returns the text of the file plus the added lines, each at its sorted position. The argument must be sorted.
func (f file) with(added []line) string {
	var out, comment strings.Builder
	out.WriteString(f.start)

	for _, r := range f.rows {
		if r.isComment {
			// Delay writing a # comment, so that no new line lands between it and the entry that it describes.
			comment.WriteString(r.text)
			continue
		}
		for r.path != "" && len(added) > 0 && added[0].String() < r.String() {
			out.WriteString(added[0].String() + f.lineEnd)
			added = added[1:]
		}
		out.WriteString(comment.String() + r.text)
		comment.Reset()
	}
	out.WriteString(comment.String())

	if len(added) > 0 && f.lacksLastLineEnd() {
		out.WriteString(f.lineEnd)
	}
	for _, l := range added {
		out.WriteString(l.String() + f.lineEnd)
	}
	return out.String()
}

func (f file) lacksLastLineEnd() bool {
	return len(f.rows) > 0 && !strings.ContainsAny(f.rows[len(f.rows)-1].text, "\r\n")
}

// write replaces a file by renaming a complete copy over it, so that a full disk cannot destroy the existing lines.
func write(name, content string) error {
	name, mode, err := prepare(name)
	if err != nil {
		return err
	}

	next, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".incomplete-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(next.Name()) }()

	_, err = next.WriteString(content)
	err = errors.Join(err, next.Chmod(mode), next.Close())
	if err != nil {
		return err
	}
	return os.Rename(next.Name(), name)
}

// prepare returns the path that a rename must replace, and its permissions. It follows symbolic links and fails for a
// read-only file, because a rename alone would replace the link itself and ignore the permissions.
func prepare(name string) (target string, mode fs.FileMode, err error) {
	_, err = os.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return name, 0o644, os.MkdirAll(filepath.Dir(name), 0o755) //nolint:gosec // like other source files
	}

	info, err := os.Stat(name) // fails for a link whose target is gone
	if err != nil {
		return "", 0, err
	}
	writable, err := os.OpenFile(name, os.O_WRONLY, 0) //nolint:gosec // the caller names it
	if err != nil {
		return "", 0, err
	}
	_ = writable.Close()

	target, err = filepath.EvalSymlinks(name)
	return target, info.Mode().Perm(), err
}
