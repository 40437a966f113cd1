package eventsrc

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
)

// Token identifies the events of a stream that a program has seen. Send it along with a request, so that another
// process can read a state that includes at least those events, or update the state only if it has not changed since.
// Its string form is safe to use in an HTTP header such as ETag.
type Token struct {
	Stream   string // the full stream name, such as account-7
	Sequence int64  // the number of the last event, or -1
}

// Token returns the state's token. It is only meaningful if the state was returned without an error.
func (s State[A]) Token() Token { return Token{Stream: s.stream, Sequence: s.Sequence} }

// Token returns the token for the result of a successful [Stream.Save] with the given key.
func (s *Stream[E]) Token(key string, result Result) Token {
	return s.core.Token(key, result)
}

// String formats the token, for example as account-7.41. The result contains only letters, digits and the characters -
// _ . ~ % $ & + = : @.
func (t Token) String() string {
	return url.PathEscape(t.Stream) + "." + strconv.FormatInt(t.Sequence, 10)
}

// ETag returns the token in double quotes, as the HTTP ETag header requires.
func (t Token) ETag() string { return `"` + t.String() + `"` }

// ParseToken parses the result of [Token.String] or [Token.ETag]. It also accepts weak ETags, and suffixes such as
// -gzip, which some web servers add to the ETag of a compressed response.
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
	// An HTTP header can list several ETags, as in "a.1", "b.2". Reject such a list by leaving the stream name empty.
	if err == nil && dot > 0 && !strings.ContainsAny(s, "\", \t") {
		stream, err = url.PathUnescape(s[:dot])
	}
	if err != nil || stream == "" || sequence < -1 {
		return Token{}, fmt.Errorf("%w: want a token like account-7.41, got %.200q", eventstore.ErrArgument, text)
	}
	return Token{Stream: stream, Sequence: sequence}, nil
}
