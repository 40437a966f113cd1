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

// maxLine limits the memory for a line, or for a value on several lines. A frame of the protocol is not larger either.
const maxLine = 64 << 20

var errLongLine = fmt.Errorf("the line is longer than %d MiB", maxLine>>20)

// lineReader reads JSON Lines, also after a formatter has spread each value over several lines or put all into an array.
// It only finds the ends of values. The caller checks that they are JSON.
type lineReader struct {
	in     *bufio.Reader
	arrays bool // an array stands for its elements; otherwise it is a value

	number  int    // of the line on which the last value begins, or at which next has failed
	breaks  int    // line breaks before rest
	rest    []byte // the unread part of a line, or of a piece of a long line
	inArray bool
	value   []byte
}

// next returns the next value, or io.EOF. Valid JSON on several lines loses its white space.
// The result is valid until the next call.
func (r *lineReader) next() ([]byte, error) {
	err := r.skipSeparators()
	r.number = r.breaks + 1
	switch {
	case errors.Is(err, io.EOF) && r.inArray:
		return nil, errors.New("the array has no closing bracket: the file was truncated")
	case err != nil:
		return nil, err
	}
	// The usual case needs no scan.
	if line := bytes.TrimSpace(r.rest); !r.inArray && line[0] == '{' && line[len(line)-1] == '}' && r.rest[len(r.rest)-1] == '\n' {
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

// isBlank reports whether a character may be between values. Some programs of Windows end a file with Ctrl-Z.
func isBlank(c rune) bool { return unicode.IsSpace(c) || c == '\uFEFF' || c == '\x1a' }

// fill reads the next piece if rest is empty.
func (r *lineReader) fill() (err error) {
	if len(r.rest) == 0 {
		if r.rest, err = r.in.ReadSlice('\n'); len(r.rest) > 0 {
			return nil // in repeats its error
		}
	}
	return err
}

func (r *lineReader) advance(n int) {
	if n > 0 && r.rest[n-1] == '\n' {
		r.breaks++
	}
	r.rest = r.rest[n:]
}

// skip moves to the next character that is not blank.
func (r *lineReader) skip(blank func(rune) bool) error {
	for {
		if err := r.fill(); err != nil {
			return err
		}
		if r.advance(len(r.rest) - len(bytes.TrimLeftFunc(r.rest, blank))); len(r.rest) > 0 {
			return nil
		}
	}
}

// skipSeparators moves to the beginning of the next value.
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

// scanValue copies a value to r.value, without the indentation of its lines. The value also ends at a line break after which
// it cannot be valid, so that a line that was cut off does not hold back the rest of the input.
func (r *lineReader) scanValue() error {
	r.value = r.value[:0]
	var s nesting
	for {
		n := s.scan(r.rest, r.inArray)
		if len(r.value)+n >= maxLine {
			return errLongLine
		}
		r.value = append(r.value, r.rest[:n]...)
		lineEnds := n > 0 && r.rest[n-1] == '\n'
		if r.advance(n); len(r.rest) > 0 || lineEnds && (s.depth <= 0 || s.inString) {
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

// nesting is the state of a scan through a JSON value.
type nesting struct {
	depth             int
	inString, escaped bool
	last              byte // outside of strings, and not white space
}

// scan returns how many bytes of b belong to the value. These are all, unless an element of an array ends in b.
func (s *nesting) scan(b []byte, isElement bool) int {
	for i, c := range b {
		switch {
		case s.escaped:
			s.escaped = false
		case s.inString:
			s.escaped, s.inString = c == '\\', c != '"'
		case isElement && s.depth <= 0 && (c == ',' || c == ']'):
			return i
		case c > ' ':
			switch s.last = c; c {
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

// inputLine is a value of the standard input, or the error that ends it. At the end that is io.EOF.
type inputLine struct {
	number int
	text   []byte
	err    error
}

// readLines sends the values of r until it has sent an error or ctx ends. The goroutine may wait for a terminal until the
// process ends, because an interrupt does not end a read.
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
			if errors.Is(err, io.EOF) && u.ignored > 0 { // they may be events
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

// checkEncoding returns an error that names the encoding of a line if it is not UTF-8.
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
