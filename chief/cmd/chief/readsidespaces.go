package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
)

// noBreakSpace often ends up in text copied from a web page. It looks like a space, but YAML treats it as a letter.
const noBreakSpace = "\u00a0"

// quotedOrComment matches quoted strings and comments in a line of YAML. A no-break space does no harm there.
var quotedOrComment = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'[^']*'|(?:^|[ \t])#.*`)

// noBreakSpaceError checks whether no-break spaces caused the errors in a YAML file. If so, it returns an error naming
// the first line that has one, because the parser's errors often blame a different line.
func noBreakSpaceError(path string, data []byte, errs []error) error {
	if len(errs) == 0 {
		return nil
	}

	text := decodeText(data)
	index := slices.IndexFunc(strings.Split(text, "\n"), func(line string) bool {
		return strings.Contains(quotedOrComment.ReplaceAllString(line, ""), noBreakSpace)
	})
	if index < 0 {
		return nil
	}

	// Parse the file again with ordinary spaces. If the errors stay the same, the no-break spaces did not cause them.
	_, remaining := new(readSidesSettings).readDocuments(path, []byte(strings.ReplaceAll(text, noBreakSpace, " ")))
	if fmt.Sprint(errors.Join(remaining...)) == fmt.Sprint(errors.Join(errs...)) {
		return nil
	}
	return fmt.Errorf("%s, line %d has a no-break space (U+00A0): replace each one in the file with an ordinary space", path, index+1)
}

// decodeText converts a file's contents to a string and removes the byte-order mark. As in YAML, the file is read as
// UTF-16 only if it starts with a UTF-16 byte-order mark.
func decodeText(data []byte) string {
	const (
		byteOrderMark = '\ufeff'
		unitSize      = 2
	)

	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(data) < unitSize || order.Uint16(data) != byteOrderMark {
			continue
		}
		var units []uint16
		for rest := data[unitSize:]; len(rest) >= unitSize; rest = rest[unitSize:] {
			units = append(units, order.Uint16(rest))
		}
		return string(utf16.Decode(units))
	}

	return string(bytes.TrimPrefix(data, []byte(string(byteOrderMark))))
}
