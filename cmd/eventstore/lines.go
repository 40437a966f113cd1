package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxLine caps the size of one JSON value in the input, even if it spans several lines, to bound memory use. The
// protocol does not allow larger frames anyway.
const maxLine = 64 << 20

var errLongLine = fmt.Errorf("the line is longer than %d MiB", maxLine>>20)

// lineReader splits its input into JSON values. It accepts JSON Lines, even after a formatter has spread the values
// over several lines or wrapped them in an array. It only finds where each value ends, so the caller must validate the
// JSON.
type lineReader struct {
	in     *bufio.Reader
	arrays bool // return the elements of a top-level array instead of the whole array

	number     int    // line number where the latest value starts, or where reading failed
	lineBreaks int    // number of line breaks consumed so far
	rest       []byte // unread part of the current line, or of the current chunk of a long line
	inArray    bool
	value      []byte
}

// next returns the next value, or io.EOF at the end of the input. Valid JSON that spans several lines is compacted. The
// result is valid only until the next call.
func (r *lineReader) next() ([]byte, error) {
	err := r.skipSeparators()
	r.number = r.lineBreaks + 1
	switch {
	case errors.Is(err, io.EOF) && r.inArray:
		return nil, errors.New("the array has no closing bracket: the file was truncated")
	case err != nil:
		return nil, err
	}

	if !r.inArray && r.endsBetweenObjects() {
		line := bytes.TrimSpace(r.rest)
		r.advance(len(r.rest))
		return line, nil
	}

	if err := r.scanValue(); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	value := bytes.TrimRightFunc(r.value, isBlank)
	var line bytes.Buffer
	switch {
	case !bytes.Contains(value, []byte("\n")), json.Compact(&line, value) != nil:
		return value, nil //nolint:nilerr // the caller reports what is wrong with the value
	case value[0] == '[' && !r.arrays:
		return nil, errors.New("a multi-line array could be one event or many: convert it with jq -c . for one event, or jq -c '.[]' for many")
	}
	return line.Bytes(), nil
}

// endsBetweenObjects reports whether the current line ends with } and the next one begins with {, as in JSON Lines. No
// value can continue across such a line break, so the line needs no scan. It does not wait for the next line.
func (r *lineReader) endsBetweenObjects() bool {
	endsWithBrace := bytes.HasSuffix(r.rest, []byte("}\n")) || bytes.HasSuffix(r.rest, []byte("}\r\n"))
	if !endsWithBrace || r.in.Buffered() == 0 {
		return false
	}

	next, _ := r.in.Peek(1) // the byte is buffered, so this cannot fail or overwrite r.rest
	return next[0] == '{'
}

// isBlank reports whether c can be skipped between JSON values. This includes Ctrl-Z, which some Windows programs write
// at the end of a file.
func isBlank(c rune) bool { return unicode.IsSpace(c) || c == '\uFEFF' || c == '\x1a' }

// fill reads the next line into r.rest, or the next chunk of a long line. It does nothing while r.rest has unread data.
func (r *lineReader) fill() (err error) {
	if len(r.rest) == 0 {
		if r.rest, err = r.in.ReadSlice('\n'); len(r.rest) > 0 {
			return nil // a read error is returned again by the next read
		}
	}
	return err
}

func (r *lineReader) advance(n int) {
	if n > 0 && r.rest[n-1] == '\n' {
		r.lineBreaks++
	}
	r.rest = r.rest[n:]
}

// skip consumes input up to the first character for which blank returns false.
func (r *lineReader) skip(blank func(rune) bool) error {
	for {
		if err := r.fill(); err != nil {
			return err
		}
		r.advance(len(r.rest) - len(bytes.TrimLeftFunc(r.rest, blank)))
		if len(r.rest) > 0 {
			return nil
		}
	}
}

// skipSeparators advances to the start of the next value, past whitespace and the brackets and commas of an enclosing
// array.
func (r *lineReader) skipSeparators() error {
	for {
		if err := r.skip(isBlank); err != nil {
			return err
		}
		switch c := r.rest[0]; {
		case c == '[' && r.arrays && !r.inArray, c == ']' && r.inArray:
			r.inArray = !r.inArray
		case c != ',' || !r.inArray:
			return nil
		}
		r.advance(1)
	}
}

// scanValue copies the next JSON value to r.value, dropping the indentation of its lines. It also stops at a line break
// if what follows cannot continue the value. Otherwise, one truncated line would swallow the rest of the input.
func (r *lineReader) scanValue() error {
	r.value = r.value[:0]
	var s valueScanner
	for {
		n := s.scan(r.rest, r.inArray)
		if len(r.value)+n >= maxLine {
			return errLongLine
		}
		r.value = append(r.value, r.rest[:n]...)

		lineEnds := n > 0 && r.rest[n-1] == '\n'
		r.advance(n)
		endsWithLine := lineEnds && (s.depth <= 0 || s.inString)
		if len(r.rest) > 0 || endsWithLine {
			return nil
		}

		if !lineEnds {
			if err := r.fill(); err != nil {
				return err
			}
			continue
		}

		if err := r.skip(unicode.IsSpace); err != nil {
			return err
		}
		if strings.IndexByte("{[,:", s.last) < 0 && strings.IndexByte("}],:", r.rest[0]) < 0 {
			return nil
		}
	}
}

// valueScanner tracks brackets and strings while a JSON value is scanned, to find where the value ends.
type valueScanner struct {
	depth             int
	inString, escaped bool
	last              byte // most recent byte that is neither whitespace nor inside a string
}

// scan consumes b and returns how many of its bytes belong to the current value. The result is len(b), unless the value
// is an array element that ends within b.
func (s *valueScanner) scan(b []byte, isElement bool) int {
	for i, c := range b {
		switch {
		case s.escaped:
			s.escaped = false
		case s.inString:
			s.escaped = c == '\\'
			s.inString = c != '"'
		case isElement && s.depth <= 0 && (c == ',' || c == ']'):
			return i
		case c > ' ':
			s.last = c
			switch c {
			case '"':
				s.inString = true
			case '{', '[':
				s.depth++
			case '}', ']':
				s.depth--
			}
		}
	}
	return len(b)
}

// inputLine is one JSON value read from standard input, or the error that stopped the reading. At the end of the input,
// err is io.EOF.
type inputLine struct {
	number int
	text   []byte
	err    error
}

// readLines reads JSON values from r in a goroutine and sends them on the returned channel. It stops after sending an
// error, or when ctx is done. A read from a terminal cannot be interrupted, so the goroutine may live until the process
// exits.
func readLines(ctx context.Context, r io.Reader, arrays bool) <-chan inputLine {
	lines := make(chan inputLine)
	go func() {
		u := newUnpacker(ctx)
		text, err := u.text(r)
		reader := lineReader{in: text, arrays: arrays, number: 1}

		for {
			var value []byte
			if err == nil {
				value, err = reader.next()
			}
			if errors.Is(err, io.EOF) && u.ignored > 0 { // don't silently ignore trailing data, which may hold events
				err = fmt.Errorf("%s after the end of the gzip or tar data cannot be read", counted(u.ignored, "byte"))
			}

			select {
			case lines <- inputLine{reader.number, bytes.Clone(value), err}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	return lines
}

// checkEncoding returns an error if line is not UTF-8. The error names the likely encoding.
func checkEncoding(line []byte) error {
	switch {
	case bytes.HasPrefix(line, []byte("\xFF\xFE")), bytes.HasPrefix(line, []byte("\xFE\xFF")):
		return errors.New("is UTF-16: save the file as UTF-8")
	case bytes.IndexByte(line, 0) >= 0:
		return errors.New("is UTF-16 without a byte-order mark, or binary data: save the file as UTF-8")
	case !utf8.Valid(line):
		return errors.New("is not UTF-8 (probably Latin-1 or Windows-1252): save the file as UTF-8")
	}
	return nil
}
