package program

import (
	"strings"
	"unicode"

	"github.com/alecthomas/kong"
)

// completeForBash returns the completions for a raw bash command line. The end parameter is the text at the end of the
// line that bash will replace with a completion.
//
// Bash needs special handling because it also splits words at ":", "=" and "@", and leaves all quoting to us.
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

// specialInDoubleQuotes lists the characters that need a backslash inside double quotes in bash.
const specialInDoubleQuotes = "$`\"\\"

// splitLine splits a bash command line into unquoted words, without expanding anything. If the line ends with a
// separating space, the last word is empty. quote is the quote character that is still open at the end, or 0.
func splitLine(line string) (words []string, quote rune) {
	var word strings.Builder
	inWord, escaped := false, false
	for _, r := range line {
		switch {
		case escaped && r == '\n': // a backslash before a newline continues the line
			escaped = false
			continue
		case escaped:
			escaped = false
			if quote == '"' && !strings.ContainsRune(specialInDoubleQuotes, r) {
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
			if inWord {
				words = append(words, word.String())
			}
			word.Reset()
			inWord = false
			continue
		default:
			word.WriteRune(r)
		}
		inWord = true
	}
	return append(words, word.String()), quote
}

// escape escapes text so that bash reads it literally. quote is the quote character that is already open, or 0.
func escape(text string, quote rune) string {
	var b strings.Builder
	for _, r := range text {
		plain := r > unicode.MaxASCII || unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_./,:=@+%", r)
		switch {
		// Bash cannot escape these characters inside the quotes, so close the quotes and reopen them afterward.
		case quote == '\'' && r == '\'', quote == '"' && r == '!':
			b.WriteString(string([]rune{quote, '\\', r, quote}))
		case quote == '"' && strings.ContainsRune(specialInDoubleQuotes, r), quote == 0 && !plain:
			b.WriteString(`\` + string(r))
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
