package main

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strconv"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/transfer"
)

// exportVersion is the version of the format that export writes. docs/moving.md describes it.
const exportVersion = 1

// exportHeader is the first line of an export file.
type exportHeader struct {
	Version int `json:"eventstoreExport"`
}

// exportedEvent is the line of an event in an export file.
type exportedEvent struct {
	eventLine

	CRC *uint32 `json:"crc,omitempty"` // who changes an event on purpose removes it
}

const changedAfterExport = `was changed after the export: use the original file, or remove "crc" if you have changed it on purpose`

// checksum finds events that an editor or a converter has changed.
func checksum(e *eventstore.Event) uint32 {
	head := strconv.AppendBool([]byte(e.Stream+"\x00"+e.Type+"\x00"), e.JSON)
	sum := uint32(0)
	for _, part := range [][]byte{head, e.ID[:], e.Data, {0}, e.Metadata} {
		sum = crc32.Update(sum, crc32.IEEETable, part)
	}
	return sum
}

// exportedRecord is the line of a state, of a group or of the end.
type exportedRecord struct {
	*transfer.Record

	CRC uint32 `json:"crc,omitempty"`
}

// recordChecksum is checksum for a state or a group. A changed one could open a stream to everybody, or skip messages.
func recordChecksum(r *transfer.Record) uint32 {
	if r.End != nil {
		return 0
	}
	text, _ := json.Marshal(r) // it has only strings, numbers and booleans
	return crc32.ChecksumIEEE(text)
}

// recordWriter returns a function that writes a record to an export file. The record End completes the file.
func recordWriter(f io.Writer, compress bool) func(*transfer.Record) error {
	complete := func() error { return nil }
	if compress {
		z := gzip.NewWriter(f)
		f, complete = z, z.Close
	}
	buffer := bufio.NewWriterSize(f, 64<<10)
	encoder := newEncoder(buffer)
	_ = encoder.Encode(exportHeader{exportVersion}) // it stays in the buffer
	return func(r *transfer.Record) error {
		if r.Event != nil {
			sum := checksum(r.Event)
			return encoder.Encode(exportedEvent{newEventLine(r.Event), &sum})
		}
		if err := encoder.Encode(exportedRecord{r, recordChecksum(r)}); err != nil || r.End == nil {
			return err
		}
		return errors.Join(buffer.Flush(), complete())
	}
}

// recordsOf returns the records of an export file, which may be compressed. name is for errors.
func recordsOf(f *os.File, name string) transfer.Records {
	return func(ctx context.Context, step *transfer.Step, yield func(*transfer.Record) error) error {
		info, err := f.Stat()
		if err != nil {
			return err
		}
		file := io.NewSectionReader(f, 0, info.Size())
		text, err := uncompressed(file)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		scanner, n, begun, ended := newScanner(text), 1, false, false
		for ; scanner.Scan(); n++ {
			if step != nil && n%256 == 0 {
				done, _ := file.Seek(0, io.SeekCurrent)
				step.Done.Store(done)
				step.Total.Store(info.Size())
			}
			line := bytes.TrimSpace(bytes.TrimPrefix(scanner.Bytes(), []byte("\uFEFF")))
			if len(line) == 0 || string(line) == "\x1a" { // some programs of Windows end a file with Ctrl-Z
				continue
			}
			var r *transfer.Record
			if r, err = parseRecord(line, begun); r != nil {
				ended, err = r.End != nil, yield(r)
			}
			if begun = true; err == nil {
				err = ctx.Err()
			}
			if err != nil {
				break
			}
		}
		switch failed := scanner.Err(); {
		case errors.Is(failed, io.ErrUnexpectedEOF):
			err = errors.New("the compressed file was cut off: copy or export it again")
		case errors.Is(failed, bufio.ErrTooLong):
			err = fmt.Errorf("the line is longer than %d MiB", maxLine>>20)
		case failed != nil:
			err = fmt.Errorf("the file is damaged: %w", failed)
		case err == nil && !begun:
			return fmt.Errorf("%s is empty", name)
		case err == nil && !ended:
			err = errors.New("the file ends here, without the last line of an export: it was cut off, so copy or export it again")
		case err == nil:
			return nil
		}
		return fmt.Errorf("%s: line %d: %w", name, n, err)
	}
}

// uncompressed returns the text of a file. It looks at the content, because browsers unpack a file and keep its name.
func uncompressed(file io.Reader) (io.Reader, error) {
	in := bufio.NewReaderSize(file, 64<<10)
	begin, _ := in.Peek(4)
	for magic, kind := range map[string]string{"PK\x03\x04": "zip", "\x28\xb5\x2f\xfd": "zstd", "\xfd7zX": "xz", "BZh": "bzip2"} {
		if bytes.HasPrefix(begin, []byte(magic)) {
			return nil, fmt.Errorf("the file is compressed with %s, and import reads only gzip: unpack it first", kind)
		}
	}
	if !bytes.HasPrefix(begin, []byte("\x1f\x8b")) {
		return in, nil
	}
	z, err := gzip.NewReader(in)
	if err != nil {
		return nil, fmt.Errorf("the compressed file is damaged or was cut off: %w", err)
	}
	return z, nil
}

// parseRecord parses a line that is not empty. The first one is the header, which has no record.
func parseRecord(text []byte, begun bool) (*transfer.Record, error) {
	if err := checkEncoding(text); err != nil {
		return nil, fmt.Errorf("the text %w", err)
	}
	if !begun {
		return nil, checkHeader(text)
	}
	var line struct {
		exportedEvent
		exportHeader
		transfer.Record
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // their values would be lost
	switch err := decoder.Decode(&line); {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.New("the line ends in the middle of its JSON: the file was cut off, or the line was wrapped")
	case err != nil:
		return nil, fmt.Errorf("not a line of an export: %w", err)
	case decoder.InputOffset() != int64(len(text)):
		return nil, errors.New("the line goes on after its JSON: each record needs a line of its own")
	case line.Version != 0:
		return nil, errors.New("another export begins here: import each file on its own")
	case line.Record != (transfer.Record{}):
		if line.CRC != nil && *line.CRC != recordChecksum(&line.Record) {
			return nil, errors.New("the line " + changedAfterExport)
		}
		return &line.Record, nil
	}
	event, err := line.event()
	if err != nil {
		return nil, err
	}
	return &transfer.Record{Event: event}, nil
}

func checkHeader(text []byte) error {
	var first struct {
		exportHeader

		ID string `json:"id"`
	}
	switch err := json.Unmarshal(text, &first); {
	case err == nil && first.Version == exportVersion:
		return nil
	case err == nil && first.Version > exportVersion:
		return fmt.Errorf("the file has the format %d, and this program reads %d: use a newer one", first.Version, exportVersion)
	case err == nil && first.ID != "":
		return errors.New("the file has events, but is no export: use eventstore append STREAM --events")
	case bytes.Contains(text, []byte("}\r{")):
		return errors.New("the lines end with CR alone: save the file with LF or CRLF")
	}
	return fmt.Errorf(`an export begins with the line {"eventstoreExport":%d}, got %.40q: it must have one JSON object on each line`, exportVersion, text)
}

// event returns the event of a line.
func (l *exportedEvent) event() (*eventstore.Event, error) {
	for _, value := range []*json.RawMessage{&l.Data, &l.Metadata} {
		if bytes.ContainsAny(*value, " \t") { // export writes no blanks between tokens, but other programs add them
			*value = onOneLine(*value)
		}
	}
	data, err := l.eventData()
	if err != nil {
		return nil, err
	}
	e := &eventstore.Event{
		Stream: l.Stream, Number: l.Number, ID: data.ID, Type: data.Type, JSON: data.JSON, Data: data.Data, Metadata: data.Metadata,
		Created: l.Created,
	}
	switch {
	case l.ID == "" || e.ID == uuid.Nil || l.Created.IsZero():
		return nil, errors.New(`the event needs an "id" and "created"`)
	case l.CRC != nil && *l.CRC != checksum(e):
		return nil, fmt.Errorf("the event %d of %q %s", e.Number, e.Stream, changedAfterExport)
	}
	return e, nil
}
