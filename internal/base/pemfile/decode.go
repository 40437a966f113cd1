package pemfile

import (
	"bytes"
	"encoding/pem"
	"slices"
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

// clean removes what editors and shells add to a PEM file. Without that, encoding/pem would silently skip a block that
// is indented or follows a byte-order mark. PEM needs only printable ASCII, so dropping the rest also reduces UTF-16.
func clean(data []byte) (text []byte) {
	isLineEnd := func(r rune) bool { return r == '\r' || r == '\n' }
	ascii := slices.DeleteFunc(slices.Clone(data), func(b byte) bool { return (b < ' ' || b > '~') && !isLineEnd(rune(b)) })

	for line := range strings.FieldsFuncSeq(string(ascii), isLineEnd) {
		line = strings.TrimSpace(line)
		isSlashed := strings.HasPrefix(line, "//") && strings.Contains(line, "-----") // base64 can begin with // too
		switch {
		case line == "":
			continue
		case line[0] == '#', line[0] == ';', isSlashed:
			line = "#" // a certificate that is commented out must not be trusted, nor count as damaged
		}
		text = append(text, strings.ReplaceAll(line, begin, "\n"+begin)+"\n"...) // concatenated files may lack a newline
	}
	return text
}

// isUnfinished reports whether a PEM block lacks its END line, as in a file that is still being written.
func isUnfinished(data []byte) bool {
	text := clean(data)
	return bytes.Count(text, []byte(begin)) > bytes.Count(text, []byte(end))
}
