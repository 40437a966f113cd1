package container

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A setting is a variable or a flag with its value.
type setting struct {
	name  string // as the user wrote it
	value string
}

// keyOf returns the form in which names are compared. A real server ignores case, "-" and "_", and "__" or ":" ends the
// name of a section.
func keyOf(name string) string {
	key := strings.Trim(strings.ReplaceAll(strings.ToLower(name), "__", ":"), ":")
	return strings.ReplaceAll(strings.ReplaceAll(key, "_", ""), "-", "")
}

// prefixes has those of the variables. A later one has precedence.
var prefixes = []string{"EVENTSTORE", "KURRENTDB"}

// injected matches the variables that Kubernetes and container links add for a service with a name such as kurrentdb
// or eventstore-http. The last one has EVENTSTORE_HTTP_PORT=tcp://10.0.0.1:2113.
var injected = regexp.MustCompile(`^\w*?(_SERVICE_HOST=|_SERVICE_PORT(_\w+)?=|_PORT=(tcp|udp|sctp)://|_PORT_\d+_(TCP|UDP|SCTP)\w*=|_NAME=/|_ENV_)`)

// readVariables returns the settings in an environment by their keys. An empty variable is not set.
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

// A flag is a setting on the command line. An argument that belongs to no flag has no name.
type flag struct {
	setting
	args []string // the one or two arguments
}

// readFlags splits a command line like a real server: --name=value, --name value, --name and --name+ for true, and
// --name- for false. One dash is as good as two.
func readFlags(args []string) (flags []flag) {
	for len(args) > 0 {
		name, value, joined := strings.Cut(args[0], "=")
		n := 1
		switch {
		case strings.Trim(name, "-") == "" || name[0] != '-':
			name = ""
		case joined:
		case strings.HasSuffix(name, "+"), strings.HasSuffix(name, "-"):
			name, value = name[:len(name)-1], strconv.FormatBool(strings.HasSuffix(name, "+"))
		case len(args) > 1 && !strings.HasPrefix(args[1], "--"):
			value, n = args[1], 2
		default:
			value = "true"
		}
		flags, args = append(flags, flag{setting{name, value}, args[:n]}), args[n:]
	}
	return flags
}

// AsksForVersion reports whether the arguments of a container have --version. A variable does not count, because
// KURRENTDB_VERSION is more likely meant to choose an image.
func AsksForVersion(args []string) bool {
	return slices.ContainsFunc(readFlags(args), func(f flag) bool { return f.key() == "version" && strings.EqualFold(f.value, "true") })
}

// key returns the key of a flag, which may begin with the section of the whole server, as in --KurrentDB:MemDb.
func (f flag) key() string {
	key := keyOf(f.name)
	if section, rest, ok := strings.Cut(key, ":"); ok && slices.Contains(prefixes, strings.ToUpper(section)) {
		return rest
	}
	return key
}

// plainName matches the part of a name that cannot be a mistyped value, as in "--certificate-password secret".
var plainName = regexp.MustCompile(`^(?i:-*(?:kurrentdb|eventstore):)?[\w-]*`)

// unknownName returns the name of an unknown setting for a message.
func (s setting) unknownName() string {
	if plain := plainName.FindString(s.name); plain != s.name {
		return plain + "..."
	}
	return s.name
}

// get returns the first of several names that is set. They are separated by spaces.
func (t *translation) get(names string) (setting, bool) {
	for name := range strings.FieldsSeq(names) {
		if s, ok := t.settings[keyOf(name)]; ok {
			return s, true
		}
	}
	return setting{}, false
}

// boolean returns the value of a setting, or fallback without one. Like .NET, it accepts neither 1 nor yes.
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

// number returns the value of a setting, and whether it has a valid one.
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
