package container

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A setting is an environment variable or a command-line flag, with its value.
type setting struct {
	name  string // the name as the user wrote it
	value string
}

// keyOf normalizes a setting's name for comparison. Like a real server, it ignores case, "-" and "_", and treats both
// "__" and ":" as the separator after a section name.
func keyOf(name string) string {
	key := strings.Trim(strings.ReplaceAll(strings.ToLower(name), "__", ":"), ":")
	return strings.ReplaceAll(strings.ReplaceAll(key, "_", ""), "-", "")
}

// prefixes lists the prefixes of the server's environment variables. If a setting has both, the later prefix wins.
var prefixes = []string{"EVENTSTORE", "KURRENTDB"}

// injected matches environment variables that look like settings, but come from Kubernetes or container links. For
// example, a service named eventstore-http causes EVENTSTORE_HTTP_PORT=tcp://10.0.0.1:2113.
var injected = regexp.MustCompile(`^\w*?(_SERVICE_HOST=|_SERVICE_PORT(_\w+)?=|_PORT=(tcp|udp|sctp)://|_PORT_\d+_(TCP|UDP|SCTP)\w*=|_NAME=/|_ENV_)`)

// readVariables returns the server settings in an environment, by normalized name. Empty variables count as unset.
func readVariables(environ []string) map[string]setting {
	found := make(map[string]setting)
	for _, prefix := range prefixes {
		for _, pair := range environ {
			name, value, _ := strings.Cut(pair, "=")
			rest, ok := strings.CutPrefix(strings.ToUpper(name), prefix)
			if ok && strings.IndexAny(rest, "_:") == 0 && value != "" && !injected.MatchString(pair) {
				found[keyOf(rest)] = setting{name, value}
			}
		}
	}
	return found
}

// A flag is a setting on the command line. Its name is empty for a stray argument that belongs to no flag.
type flag struct {
	setting
	args []string // the one or two arguments that the flag was parsed from
}

// readFlags parses a command line the way a real server does. It accepts --name=value and --name value, with one dash
// or two. --name and --name+ mean true, and --name- means false.
func readFlags(args []string) (flags []flag) {
	for len(args) > 0 {
		name, value, joined := strings.Cut(args[0], "=")
		n := 1
		switch {
		case strings.Trim(name, "-") == "" || name[0] != '-':
			name = ""
		case joined:
		case strings.HasSuffix(name, "+"), strings.HasSuffix(name, "-"):
			value = strconv.FormatBool(strings.HasSuffix(name, "+"))
			name = name[:len(name)-1]
		case len(args) > 1 && !strings.HasPrefix(args[1], "--"):
			value, n = args[1], 2
		default:
			value = "true"
		}

		flags = append(flags, flag{setting{name, value}, args[:n]})
		args = args[n:]
	}
	return flags
}

// AsksForVersion reports whether the arguments of a container have --version. A variable does not count, because
// KURRENTDB_VERSION is more likely meant to choose an image.
func AsksForVersion(args []string) bool {
	return slices.ContainsFunc(readFlags(args), func(f flag) bool { return f.key() == "version" && strings.EqualFold(f.value, "true") })
}

// key returns the flag's normalized name. It removes a leading product name, as in --KurrentDB:MemDb.
func (f flag) key() string {
	key := keyOf(f.name)
	if section, rest, ok := strings.Cut(key, ":"); ok && slices.Contains(prefixes, strings.ToUpper(section)) {
		return rest
	}
	return key
}

// plainName matches the start of a setting's name, which is safe to print. The rest could be a secret, for example if
// "--certificate-password secret" was passed as a single argument.
var plainName = regexp.MustCompile(`^(?i:-*(?:kurrentdb|eventstore):)?[\w-]*`)

// printableName returns the setting's name for use in a message, without any part that could be a secret value.
func (s setting) printableName() string {
	if plain := plainName.FindString(s.name); plain != s.name {
		return plain + "..."
	}
	return s.name
}

// get looks up a setting by a space-separated list of alternative names. The first name that is set wins.
func (t *translation) get(names string) (setting, bool) {
	for name := range strings.FieldsSeq(names) {
		if s, ok := t.settings[keyOf(name)]; ok {
			return s, true
		}
	}
	return setting{}, false
}

// boolean returns the value of a boolean setting, or fallback if it is not set. Like .NET, it rejects "1" and "yes".
func (t *translation) boolean(names string, fallback bool) bool {
	s, ok := t.get(names)
	if !ok {
		return fallback
	}

	value := strings.ToLower(strings.TrimSpace(s.value))
	if value != "true" && value != "false" {
		t.fail("%s must be true or false, got %q", s.name, s.value)
	}
	return value == "true"
}

// number returns the value of an integer setting, and whether it is set and valid. It records an error if it is
// invalid.
func (t *translation) number(names string, least, most int) (int, bool) {
	s, ok := t.get(names)
	if !ok {
		return 0, false
	}

	n, err := strconv.Atoi(strings.TrimSpace(s.value))
	if err != nil || n < least || n > most {
		t.fail("%s must be a number from %d to %d, got %q", s.name, least, most, s.value)
		return 0, false
	}
	return n, true
}

func (t *translation) fail(format string, args ...any) {
	t.problems = append(t.problems, fmt.Errorf(format, args...))
}
