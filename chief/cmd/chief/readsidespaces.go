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

// noBreakSpace is in text that was copied from a web page. It looks like a space, but YAML treats it as a letter.
const noBreakSpace = "\u00a0"

// quotedOrComment matches the parts of a line in which a no-break space does not change the structure of the file.
var quotedOrComment = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'[^']*'|(?:^|[ \t])#.*`)

// noBreakSpaceError names the first line of a file with a no-break space, if ordinary spaces would change errs, the
// errors of the file. Those often blame another line.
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
	_, remaining := new(readSidesSettings).readDocuments(path, []byte(strings.ReplaceAll(text, noBreakSpace, " ")))
	if fmt.Sprint(errors.Join(remaining...)) == fmt.Sprint(errors.Join(errs...)) {
		return nil
	}
	return fmt.Errorf("%s, line %d has a no-break space (U+00A0): replace each one in the file with an ordinary space", path, index+1)
}

// decodeText returns the text of a file without its byte-order mark. As in YAML, only that mark selects UTF-16.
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
