package pemfile

import (
	"bytes"
	"encoding/pem"
	"strings"
)

// The first and the last line of a block start with these.
const (
	begin = "-----BEGIN"
	end   = "-----END"
)

// content is a decoded file.
type content struct {
	text    []byte // as package pem accepts it
	blocks  []*pem.Block
	damaged bool // text has a further block, which cannot be decoded
}

func decode(data []byte) content {
	c := content{text: clean(data)}
	for block, rest := pem.Decode(c.text); block != nil; block, rest = pem.Decode(rest) {
		c.blocks = append(c.blocks, block)
	}
	c.damaged = len(c.blocks) < bytes.Count(c.text, []byte(begin))
	return c
}

// first returns the block of a kind that crypto/tls would use, or nil.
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

// clean removes what editors and shells add and package pem does not accept.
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
		text = append(text, strings.ReplaceAll(line, begin, "\n"+begin)...) // joined files may lack a line end between them
		text = append(text, '\n')
	}
	return text
}

func isComment(line string) bool {
	isSlashes := strings.HasPrefix(line, "//") && strings.Contains(line, "-----") // a line of base64 can begin with // too
	return line[0] == '#' || line[0] == ';' || isSlashes
}

// onlyASCII returns the printable ASCII characters and the line ends of data. PEM needs no others, so this removes
// byte-order marks and converts UTF-16 of both byte orders. Unlike a decoder, it also handles joined files with different
// encodings, which >> makes in PowerShell.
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

// isUnfinished reports whether a block has no end, as in a file that is still being written.
func isUnfinished(data []byte) bool {
	text := clean(data)
	return bytes.Count(text, []byte(begin)) > bytes.Count(text, []byte(end))
}
