package eventsrc

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
)

// Token says which events of a stream a program has seen. Pass it on with a request, so that another process reads at
// least these events, or changes a value only if it has not changed since. Its text fits in a header, such as an ETag.
type Token struct {
	Stream   string // the name in the storage, such as account-7
	Sequence int64  // the number of the last event, or -1
}

// Token returns the token of a state that was returned without an error.
func (s State[A]) Token() Token { return Token{Stream: s.stream, Sequence: s.Sequence} }

// Token returns the token of a result that Save has returned for a key without an error.
func (s *Stream[E]) Token(key string, result Result) Token {
	return Token{Stream: s.name(key), Sequence: result.Sequence}
}

// String returns the text of the token, such as account-7.41. It has only letters, digits and the characters
// - _ . ~ % $ & + = : @.
func (t Token) String() string {
	return url.PathEscape(t.Stream) + "." + strconv.FormatInt(t.Sequence, 10)
}

// ETag returns the token for the header ETag, in quotes.
func (t Token) ETag() string { return `"` + t.String() + `"` }

// ParseToken reads a token from the result of String or ETag. The text may be a weak ETag. It may also have a suffix such
// as -gzip, which some web servers add to the ETag of a compressed page.
func ParseToken(text string) (Token, error) {
	s := strings.TrimPrefix(strings.TrimSpace(text), "W/")
	if unquoted, ok := strings.CutPrefix(s, `"`); ok {
		s = strings.TrimSuffix(unquoted, `"`)
	}
	dot := strings.LastIndex(s, ".")
	number := s[dot+1:]
	if i := strings.LastIndexAny(number, "-;"); i > 0 {
		number = strings.TrimRight(number[:i], "-")
	}
	sequence, err := strconv.ParseInt(number, 10, 64)
	var stream string
	if err == nil && dot > 0 && !strings.ContainsAny(s, "\", \t") { // such as in a list of tokens
		stream, err = url.PathUnescape(s[:dot])
	}
	if err != nil || stream == "" || sequence < -1 {
		return Token{}, fmt.Errorf("%w: want a token like account-7.41, got %.200q", eventstore.ErrArgument, text)
	}
	return Token{Stream: stream, Sequence: sequence}, nil
}
