package program

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/target"
)

// Passwords keeps passwords from the command line and the environment out of messages. The client never quotes the
// password of a connection string, but any code might quote all or part of a connection string that was passed as
// something else, such as a file or stream name. The zero value knows no passwords.
type Passwords struct {
	misplaced []string // passwords passed in the wrong place, and their escaped forms, all in lower case
	targets   []string // connection strings passed in the right place, such as --connect
}

// ownVariable matches the names of the environment variables that eventstore and chief read.
var ownVariable = regexp.MustCompile(`^(GOEVENTSTORE_(URL|PASSWORD)$|CHIEF_|COS_|LOG_|OTEL_EXPORTER_)`)

// FindPasswords looks for passwords in the arguments and environment variables of a program. parsed may be nil.
func FindPasswords(parsed *kong.Context, args, environ []string) (p Passwords) {
	values := slices.Clone(args)
	// exempt turns off redaction for a URL that was passed where one is expected. The password in a URL is often an
	// ordinary word such as "admin", and redacting that word everywhere would garble unrelated messages.
	exempt := func(value string) {
		if i := slices.IndexFunc(values, func(v string) bool { return v == value || strings.HasSuffix(v, "="+value) }); i >= 0 {
			values = slices.Delete(values, i, i+1)
		}
	}

	for _, pair := range environ {
		name, value, _ := strings.Cut(pair, "=")
		switch {
		case !ownVariable.MatchString(name):
		case strings.HasSuffix(name, "_PASSWORD"):
			if slices.Contains(args, value) {
				p.add(value)
			}
		case name == "GOEVENTSTORE_URL" || name == "CHIEF_CONNECT":
			p.targets = append(p.targets, value)
			fallthrough
		default:
			values = append(values, value)
		}
	}

	if parsed != nil {
		for _, step := range parsed.Path {
			switch {
			case IsConnectionFlag(step.Flag), step.Positional != nil && step.Positional.Name == ConnectionArgument:
				p.targets = append(p.targets, parsed.Value(step).String())
			case step.Flag != nil && step.Flag.PlaceHolder == "URL" && hasUnambiguousLogin(parsed.Value(step).String()):
				exempt(parsed.Value(step).String())
			}
		}
	}

	for _, text := range p.targets {
		// In kurrentdb://admin:1234, the user probably forgot "@host", so the "port" is really a password. Do not
		// exempt such a string from redaction, or the gateway would log the password as part of an address.
		if t, _ := target.Parse(text); !strings.HasPrefix(t.Addr, "admin:") && !strings.HasPrefix(t.Addr, "ops:") {
			exempt(text)
		}
	}

	for _, value := range values {
		p.add(secure.FindPassword(value))
	}
	return p
}

// hasUnambiguousLogin reports whether text is a URL with credentials that every URL parser would read the same way.
func hasUnambiguousLogin(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.User != nil && strings.Count(text, "@") == 1
}

// add registers a password for redaction, along with each escaped form in which a message might quote it.
func (p *Passwords) add(password string) {
	if password == "" {
		return
	}
	quoted := strconv.Quote(password)
	for _, form := range []string{password, quoted, strconv.Quote(quoted), fmt.Sprintf("%+q", password), url.PathEscape(password), escapeBytes(password)} {
		p.misplaced = append(p.misplaced, lowerASCII(form))
	}
}

// escapeBytes escapes s the way package time does when it quotes invalid input in an error.
func escapeBytes(s string) string {
	var b strings.Builder
	for i := range len(s) {
		switch c := s[i]; {
		case c < ' ' || c >= 0x80:
			fmt.Fprintf(&b, `\x%02x`, c)
		case c == '"' || c == '\\':
			b.WriteByte('\\')
			fallthrough
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}

// lowerASCII converts only ASCII letters to lower case, so that byte offsets in the result are also valid in s.
func lowerASCII(s string) string {
	b := []byte(s)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return string(b)
}

// Hide returns an error with the text of err, without passwords.
func (p Passwords) Hide(err error) error {
	for _, text := range p.targets {
		if hidden := target.UnknownHost(text, err); hidden != nil {
			return hidden
		}
	}

	return errors.New(urlPassword.ReplaceAllStringFunc(p.hide(err.Error()), func(found string) string {
		if found == "://user:password@" { // this is the placeholder in our own messages, not a real password
			return found
		}
		return urlPassword.ReplaceAllString(found, "$1...@")
	}))
}

// urlPassword matches the password in any URL. It is the fallback for passwords that did not come from the command line
// or the environment, or that are too short to be redacted on their own.
var urlPassword = regexp.MustCompile(`(://[^\s:@/]*:)\S*@`)

// minFragment is the length in bytes of the shortest password fragment that is redacted.
const minFragment = 4

// hide replaces misplaced passwords in message with "...". It also replaces parts of a password, because a message may
// quote only a part. Either way, the match must consist of whole words and be at least minFragment bytes long.
func (p Passwords) hide(message string) string {
	if len(p.misplaced) == 0 {
		return message
	}

	text := lowerASCII(message)
	inWord := func(i int) bool { return 0 < i && i < len(text) && isWordByte(text[i-1]) && isWordByte(text[i]) }
	var b strings.Builder
	for i := 0; i < len(text); {
		// Count how many bytes, starting at i, match part of a password. Shorten the match if it ends in mid-word.
		n := 0
		if !inWord(i) && text[i] != '"' { // don't redact the opening quote of a quoted password
			n = sort.Search(len(text)-i, func(n int) bool {
				return !slices.ContainsFunc(p.misplaced, func(form string) bool { return strings.Contains(form, text[i:i+n+1]) })
			})
		}
		for n > 0 && (inWord(i+n) || text[i+n-1] == '"' || text[i+n-1] == '\\') {
			n--
		}

		if n < minFragment {
			b.WriteByte(message[i])
			i++
			continue
		}
		b.WriteString("...")
		i += n
	}
	return b.String()
}

func isWordByte(c byte) bool { return 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || c >= 0x80 }

// Writer wraps w so that it hides passwords, for use in logs. Each write must consist of complete messages.
func (p Passwords) Writer(w io.Writer) io.Writer {
	if len(p.misplaced) == 0 {
		return w
	}
	return hidingWriter{w, p}
}

type hidingWriter struct {
	to        io.Writer
	passwords Passwords
}

// Write implements io.Writer.
func (w hidingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(w.to, w.passwords.hide(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

var (
	suggestion = regexp.MustCompile(`, did you mean (one of )?"[\w", -]+"\?$`)
	plainFlag  = regexp.MustCompile(`^unknown flag (-.|--[a-z-]+)$`)
	plainWord  = regexp.MustCompile(`^[a-z]+$`)
)

// IsPlainWord reports whether name is a single lowercase word. Messages quote an unknown name only if it is, because
// anything else is more likely to be a misplaced password.
func IsPlainWord(name string) bool { return plainWord.MatchString(name) }

// CheckCommandLine rewrites the parser's error so that it does not quote a stray argument, which may be a password. It
// also rejects an empty flag, and a connection string that was passed as a directory, because the password would end up
// in the directory's name. parsed may be nil.
func CheckCommandLine(parsed *kong.Context, err error) error {
	if parsed == nil {
		return err
	}
	if err == nil {
		for _, flag := range parsed.Flags() {
			if value := flag.Target.String(); flag.PlaceHolder == "DIR" && strings.Contains(value, "://") && secure.FindPassword(value) != "" {
				return fmt.Errorf("--%s must be a directory, not a URL: pass a connection string with --connect", flag.Name)
			}
		}
		return checkEmptyFlags(parsed)
	}

	const hidden = "which is not shown because it may be a password"
	command := parsed.Selected()
	if command == nil {
		command = parsed.Model.Node
	}

	text := err.Error()
	stray, unexpected := strings.CutPrefix(text, "unexpected argument ")
	hasLogin := slices.ContainsFunc(parsed.Flags(), IsConnectionFlag)
	mayBePassword := hasLogin || len(command.Positional) > 0 || !IsPlainWord(stray)
	switch {
	// Show a "did you mean" error as it is. The argument that it quotes is a mistyped name, not a password.
	case suggestion.MatchString(text):
		return err
	case strings.HasPrefix(text, "unknown flag ") && !plainFlag.MatchString(text):
		return fmt.Errorf("unknown flag, %s: write --flag VALUE as two arguments, and see %s --help", hidden, command.FullPath())
	case unexpected && len(command.Children) > 0:
		return fmt.Errorf("unknown command, %s: see %s --help, or try %s", hidden, command.FullPath(), suggestCommands(command, stray))
	case unexpected && mayBePassword:
		return errors.New("unexpected argument, " + hidden + ": the usage is " + command.Summary() + ". Quote any value that contains spaces")
	}
	return err
}
