package program

import (
	"strings"
	"unicode"

	"github.com/alecthomas/kong"
)

// completeForBash is complete for bash, which splits words also at : = and @, and neither removes nor adds quotes. The
// results replace end, which is the end of line.
func completeForBash(root *kong.Node, line, end string, names func(Request) []string) (found []string, files bool) {
	words, _ := splitLine(line)
	start, isEnd := strings.CutSuffix(line, end)
	if len(words) < 2 || !isEnd {
		return nil, false
	}
	kept, quote := splitLine(start)
	whole, files := complete(root, words[1:], names)
	for _, word := range whole {
		if rest, ok := strings.CutPrefix(word, kept[len(kept)-1]); ok {
			found = append(found, escape(rest, quote))
		}
	}
	return found, files
}

// specialInDoubleQuotes has the characters that a backslash escapes there.
const specialInDoubleQuotes = "$`\"\\"

// splitLine returns the words of a line without their quotes, and the quote that is open at its end, or 0. It expands
// nothing. After a space, the last word is empty.
func splitLine(line string) (words []string, quote rune) {
	var word strings.Builder
	begun, escaped := false, false
	for _, r := range line {
		switch {
		case escaped && r == '\n': // the line continues
			escaped = false
			continue
		case escaped:
			if escaped = false; quote == '"' && !strings.ContainsRune(specialInDoubleQuotes, r) {
				word.WriteByte('\\')
			}
			word.WriteRune(r)
		case r == '\\' && quote != '\'':
			escaped = true
			continue
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '\'' || r == '"'):
			quote = r
		case quote == 0 && (r == ' ' || r == '\t' || r == '\n'):
			if begun {
				words = append(words, word.String())
			}
			word.Reset()
			begun = false
			continue
		default:
			word.WriteRune(r)
		}
		begun = true
	}
	return append(words, word.String()), quote
}

// escape returns what to type for a string after the open quote, which may be 0.
func escape(text string, quote rune) string {
	var b strings.Builder
	for _, r := range text {
		plain := r > unicode.MaxASCII || unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_./,:=@+%", r)
		switch {
		case quote == '\'' && r == '\'', quote == '"' && r == '!': // these can be escaped only outside the quotes
			b.WriteString(string([]rune{quote, '\\', r, quote}))
		case quote == '"' && strings.ContainsRune(specialInDoubleQuotes, r), quote == 0 && !plain:
			b.WriteString(`\` + string(r))
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
