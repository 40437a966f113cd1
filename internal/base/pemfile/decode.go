package pemfile

import (
	"bytes"
	"encoding/pem"
	"strings"
)

// The prefixes of the first and the last line of a PEM block.
const (
	begin = "-----BEGIN"
	end   = "-----END"
)

// content is a PEM file that has been cleaned up and split into blocks.
type content struct {
	text    []byte // the file, cleaned up so that encoding/pem accepts it
	blocks  []*pem.Block
	damaged bool // the file has at least one block that cannot be decoded
}

func decode(data []byte) content {
	c := content{text: clean(data)}
	for block, rest := pem.Decode(c.text); block != nil; block, rest = pem.Decode(rest) {
		c.blocks = append(c.blocks, block)
	}
	c.damaged = len(c.blocks) < bytes.Count(c.text, []byte(begin))
	return c
}

// first returns the first PEM block of the given type, which is the block that crypto/tls would use, or nil.
func (c content) first(kind string) *pem.Block {
	for _, block := range c.blocks {
		isKey := strings.HasSuffix(block.Type, " "+privateKey)
		isWantedKey := isKey && kind == privateKey
		if block.Type == kind || isWantedKey {
			return block
		}
	}
	return nil
}

// clean normalizes a PEM file. It removes what editors and shells add but encoding/pem rejects, such as indentation.
func clean(data []byte) (text []byte) {
	isLineEnd := func(r rune) bool { return r == '\r' || r == '\n' }
	for line := range strings.FieldsFuncSeq(onlyASCII(data), isLineEnd) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}

		if isComment(line) { // a certificate that is commented out must not be trusted, nor count as damaged
			line = "#"
		}
		text = append(text, strings.ReplaceAll(line, begin, "\n"+begin)...) // concatenated files may lack a newline
		text = append(text, '\n')
	}
	return text
}

func isComment(line string) bool {
	// A leading "//" could also be base64 data. Count it as a comment only on a line like "// -----BEGIN ...".
	isSlashes := strings.HasPrefix(line, "//") && strings.Contains(line, "-----")
	return line[0] == '#' || line[0] == ';' || isSlashes
}

// onlyASCII drops every byte except printable ASCII and line breaks, which is all that PEM needs. This makes a file
// readable even if all or part of it is in UTF-16, as PowerShell writes it.
func onlyASCII(data []byte) string {
	text := make([]byte, 0, len(data))
	for _, b := range data {
		printable := ' ' <= b && b <= '~'
		if printable || b == '\r' || b == '\n' {
			text = append(text, b)
		}
	}
	return string(text)
}

// isUnfinished reports whether a PEM block lacks its END line, as in a file that is still being written.
func isUnfinished(data []byte) bool {
	text := clean(data)
	return bytes.Count(text, []byte(begin)) > bytes.Count(text, []byte(end))
}
