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
	"unicode/utf8"
)

// maxLine caps the size of one JSON value in the input, even if it spans several lines, to bound memory use. The
// protocol does not allow larger frames anyway.
const maxLine = 64 << 20

// blanks is the whitespace of JSON, apart from the line break.
const blanks = " \t\r"

var errLongLine = fmt.Errorf("the line is longer than %d MiB", maxLine>>20)

// lineReader splits its input into JSON values. It accepts JSON Lines, even after a formatter has spread the values
// over several lines or wrapped them in an array.
type lineReader struct {
	in      lineCounter
	decoder *json.Decoder // reads from in
	arrays  bool          // return the elements of a top-level array instead of the whole array

	number  int // the line where the latest value starts, or where reading failed
	inArray bool
}

func newLineReader(in *bufio.Reader, arrays bool) *lineReader {
	r := &lineReader{in: lineCounter{text: in}, arrays: arrays}
	r.decoder = json.NewDecoder(&r.in)
	return r
}

// next returns the next value, or io.EOF at the end of the input. A value that spans several lines is compacted.
func (r *lineReader) next() ([]byte, error) {
	r.in.size = 0

	var value json.RawMessage
	err := r.passBrackets()
	if err == nil {
		err = r.decoder.Decode(&value)
	}
	if err != nil {
		return nil, r.explain(err)
	}

	lineBreaks := bytes.Count(value, []byte("\n"))
	r.number = r.in.line - lineBreaks
	if err := r.check(value); err != nil {
		return nil, err
	}

	switch {
	case lineBreaks == 0:
		return value, nil
	case value[0] == '[' && !r.arrays:
		return nil, errors.New("a multi-line array could be one event or many: convert it with jq -c . for one event, or jq -c '.[]' for many")
	}

	var line bytes.Buffer
	err = json.Compact(&line, value)
	return line.Bytes(), err
}

// passBrackets enters and leaves top-level arrays, until the decoder is at a value or at the end of the input.
func (r *lineReader) passBrackets() error {
	for r.arrays {
		hasMore := r.decoder.More()
		endsArray := r.inArray && !hasMore
		beginsArray := !r.inArray && firstByte(r.decoder.Buffered(), blanks+"\n") == '['
		if !endsArray && !beginsArray {
			break
		}

		if _, err := r.decoder.Token(); err != nil {
			return err
		}
		r.inArray = beginsArray
	}
	return nil
}

// check rejects what the decoder accepts although it is not JSON Lines: Latin-1 in a string, or the line 007, which it
// takes for three numbers.
func (r *lineReader) check(value []byte) error {
	if err := checkEncoding(value); err != nil {
		return fmt.Errorf("the text %w", err)
	}

	if !r.inArray && firstByte(io.MultiReader(r.decoder.Buffered(), &r.in), blanks) != '\n' {
		return errors.New("the text is not valid JSON: each value needs a line of its own, which ends with LF or CRLF")
	}
	return nil
}

// explain rewords an error of the decoder, and sets the number of the line where the failed value starts.
func (r *lineReader) explain(err error) error {
	text, _ := io.ReadAll(r.decoder.Buffered())
	value := bytes.TrimLeft(text, blanks+"\n,")
	lineBreaks := bytes.Count(bytes.TrimRight(value, "\n"), []byte("\n"))
	r.number = r.in.line - lineBreaks
	if len(value) == 0 {
		r.number = r.in.lineBreaks + 1
	}

	wholeCharacters := bytes.TrimRight(text, string(utf8.RuneError)) // the decoder's last read may have cut one
	switch {
	case r.in.isAtEnd && len(value) > 0:
		return errors.New("the JSON that starts here is incomplete: the file was truncated")
	case r.in.isAtEnd && r.inArray:
		return errors.New("the array has no closing bracket: the file was truncated")
	case !errors.As(err, new(*json.SyntaxError)):
		return err
	case checkEncoding(wholeCharacters) != nil:
		return fmt.Errorf("the text %w", errNotUTF8)
	case lineBreaks > 0:
		return fmt.Errorf("the text is not valid JSON from here to line %d: %w", r.in.line, err)
	}
	return fmt.Errorf("the text is not valid JSON: %w", err)
}

// firstByte returns the first byte of r that is not in skipped, or a line break if r ends or fails before that.
func firstByte(r io.Reader, skipped string) byte {
	var b [1]byte
	for {
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return '\n'
		}
		if strings.IndexByte(skipped, b[0]) < 0 {
			return b[0]
		}
	}
}

// lineCounter is the input of a json.Decoder, which knows neither line numbers nor a size limit.
type lineCounter struct {
	text *bufio.Reader

	line       int  // the latest line that has text
	lineBreaks int  // how many have been read
	inLine     bool // the current line has text
	size       int  // how many bytes have been read since the owner reset this field
	isAtEnd    bool // a read has found nothing more
}

// Read stops after a line with text, so that the decoder never reads past the line on which a value ends. It does not
// stop after an empty line, because the decoder may scan all pending whitespace again after each read. It drops
// indentation, which must not count against maxLine.
func (c *lineCounter) Read(b []byte) (n int, err error) {
	if c.size >= maxLine {
		return 0, errLongLine
	}

	for isDone := false; !isDone && n < len(b); {
		var part []byte
		part, err = c.take(len(b) - n)
		if err != nil {
			break
		}
		n += copy(b[n:], part)

		if len(part) > 0 && part[0] != '\n' {
			c.inLine = true
			c.line = c.lineBreaks + 1
		}
		if bytes.HasSuffix(part, []byte("\n")) {
			isDone = c.inLine
			c.inLine = false
			c.lineBreaks++
		}
	}

	if n == 0 {
		c.isAtEnd = errors.Is(err, io.EOF)
		return 0, err
	}
	c.size += n
	return n, nil // any error is returned again by the next read
}

// take consumes up to limit bytes of the current line, and returns them without indentation.
func (c *lineCounter) take(limit int) ([]byte, error) {
	part, err := c.text.Peek(min(max(c.text.Buffered(), 1), limit))
	if end := bytes.IndexByte(part, '\n'); end >= 0 {
		part = part[:end+1]
	}
	_, _ = c.text.Discard(len(part))

	if !c.inLine {
		part = bytes.TrimLeft(part, blanks)
	}
	return part, err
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
		text, err := unpack(ctx, r)
		reader := newLineReader(text.Reader, arrays)

		for {
			var value []byte
			if err == nil {
				value, err = reader.next()
			}

			select {
			case lines <- inputLine{max(reader.number, 1), value, err}:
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

// errNotUTF8 follows a description of the text.
var errNotUTF8 = errors.New("is not UTF-8: save the file as UTF-8, or unpack it if it is compressed")

// checkEncoding returns errNotUTF8 if text is not UTF-8, or has the zero bytes of UTF-16 and binary data.
func checkEncoding(text []byte) error {
	if !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0 {
		return errNotUTF8
	}
	return nil
}
