package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/goeventstore/eventstore/internal/base/secure"
)

// environment parses environment variables. It collects the errors, so that all invalid values can be reported at once.
// An empty variable is treated as unset.
type environment struct {
	values         map[string]string
	read           map[string]bool   // the names looked up so far, used to detect variables that have no effect
	syntaxProblems map[string]string // an error message for each variable whose value has a comment or a stray quote
	errs           []error
}

func newEnvironment(environ []string) *environment {
	e := &environment{values: make(map[string]string), read: make(map[string]bool), syntaxProblems: make(map[string]string)}
	for _, pair := range environ {
		name, value, _ := strings.Cut(pair, "=")
		name = strings.TrimFunc(name, invisible)
		e.values[name] = unquoted(value)
		if e.values[name] == "" {
			delete(e.values, name)
		}

		delete(e.syntaxProblems, name)
		// Passwords are exempt from the check for comments and stray quotes, because they can contain any character.
		if problem := syntaxProblem(value); problem != "" && !strings.HasSuffix(name, "_PASSWORD") {
			e.syntaxProblems[name] = problem
		}
	}
	return e
}

// cleanProcessVariables strips surrounding quotes and spaces from the CHIEF_ and OTEL_ variables of this process. kong
// and OpenTelemetry read those variables directly, and would otherwise treat the quotes as part of the value.
func cleanProcessVariables() error {
	e := newEnvironment(os.Environ())
	for _, pair := range os.Environ() {
		given, _, _ := strings.Cut(pair, "=")
		name := strings.TrimFunc(given, invisible)
		if strings.HasPrefix(name, "CHIEF_") {
			e.get(name, "") // called only to check the value's syntax; errors go to e.errs
		} else if !strings.HasPrefix(name, "OTEL_") {
			continue
		}

		e.errs = append(e.errs, os.Unsetenv(given))
		// An empty CHIEF_ADDRESS stays set, so that a command rejects it instead of changing the default server.
		if value, ok := e.values[name]; ok || name == "CHIEF_ADDRESS" {
			e.errs = append(e.errs, os.Setenv(name, value))
		}
	}
	return e.err()
}

// invisible reports whether r is whitespace, a byte-order mark or a zero-width space.
func invisible(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }

var (
	inQuotes   = regexp.MustCompile(`^("[^"]*"|'[^']*')$`)
	comment    = regexp.MustCompile(`(^|[\s\pZ"'])#`)
	outerQuote = regexp.MustCompile(`^["'\x60\p{Pi}\p{Pf}„]|["'\x60\p{Pi}\p{Pf}]$`)
)

// syntaxProblem returns an error message if value contains a comment or a stray quote, and "" otherwise. Tools such as
// docker run --env-file pass both on as part of the value, which the user probably did not intend.
func syntaxProblem(value string) string {
	value = strings.TrimFunc(value, invisible)
	switch {
	case inQuotes.MatchString(value):
		return ""
	case comment.MatchString(value):
		return `contains a comment that starts with "#": move it to its own line, or quote the value if "#" is part of it`
	case outerQuote.MatchString(value) && !strings.Contains(value, ","): // list items may be quoted individually
		return `has a stray quote: remove it, or enclose the value in a pair of " or '`
	}
	return ""
}

// unquoted strips surrounding spaces and one pair of quotes from value. Environment files for containers often contain
// quotes, and no shell is involved to remove them.
func unquoted(value string) string {
	value = strings.TrimFunc(value, invisible)
	if n := len(value); n > 1 && value[0] == value[n-1] && (value[0] == '"' || value[0] == '\'') {
		return strings.TrimFunc(value[1:n-1], invisible)
	}
	return value
}

// get returns the value of a variable, or fallback if it is unset, and marks the variable as read.
func (e *environment) get(name, fallback string) string {
	if problem := e.syntaxProblems[name]; problem != "" && !e.read[name] {
		e.errs = append(e.errs, fmt.Errorf("%s %s", name, problem)) // omit the value: it may contain a password
	}

	e.read[name] = true
	if value, ok := e.values[name]; ok {
		return value
	}
	return fallback
}

// invalid records an error for a missing or invalid variable. allowed completes the sentence "NAME must be ...".
func (e *environment) invalid(name, allowed string) {
	if e.syntaxProblems[name] != "" {
		return // the variable's syntax error was already reported, and one error is enough
	}

	value, ok := e.values[name]
	if !ok {
		e.errs = append(e.errs, fmt.Errorf("%s is not set: it must be %s", name, allowed))
		return
	}

	hint := ""
	if strings.HasPrefix(value, "tcp://") && strings.HasSuffix(name, "_PORT") {
		hint = "; Kubernetes injects this value for a Service named cos unless the pod overrides it"
	}
	e.errs = append(e.errs, fmt.Errorf("%s must be %s, got %q%s", name, allowed, secure.HidePassword(value), hint))
}

func (e *environment) err() error { return errors.Join(e.errs...) }

// host reads a host name or an IP address.
func (e *environment) host(name, fallback string) string {
	host := e.get(name, fallback)
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		host = host[1 : len(host)-1]
	}

	isMalformed := strings.ContainsAny(host, ":/@[] \t\r\n") && net.ParseIP(host) == nil
	if host == "" || isMalformed {
		e.invalid(name, "a host name or an IP address, without a port")
	}
	return host
}

// address reads a variable of the form HOST:PORT. It returns "" if the variable is unset.
func (e *environment) address(name string) string {
	address := e.get(name, "")
	_, port, _ := net.SplitHostPort(address)
	if _, err := strconv.ParseUint(port, 10, 16); err != nil && address != "" {
		e.invalid(name, "HOST:PORT, such as 127.0.0.1:9002")
	}
	return address
}

func (e *environment) number(name string, fallback, lowest, highest int) int {
	n, err := strconv.Atoi(e.get(name, strconv.Itoa(fallback)))
	if err != nil || n < lowest || n > highest {
		e.invalid(name, fmt.Sprintf("a number from %d to %d", lowest, highest))
	}
	return n
}

// units lists the duration units that Chief of State's configuration accepts, and their common abbreviations.
var units = map[string]time.Duration{
	"ms": time.Millisecond, "milli": time.Millisecond, "millis": time.Millisecond, "millisecond": time.Millisecond, "milliseconds": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": day, "day": day, "days": day,
}

const (
	day  = 24 * time.Hour
	year = 365 * day // the maximum for duration settings that Chief of State does not limit
)

var duration = regexp.MustCompile(`^(\d+(?:\.\d+)?)\s*([a-z]*)$`)

// thousands matches ambiguous numbers such as 60.000, which means sixty in some countries and sixty thousand in others.
var thousands = regexp.MustCompile(`^[1-9]\d{0,2}(\.\d{3})+\s*(ms|milli[a-z]*)?$`)

// duration reads a duration such as "5s", "5 seconds" or "1m30s". A bare number is multiplied by unit, which should
// match the unit that Chief of State uses for the variable.
func (e *environment) duration(name string, fallback, unit, lowest, highest time.Duration) time.Duration {
	value := strings.ToLower(e.get(name, fallback.String()))
	if thousands.MatchString(value) {
		e.invalid(name, "a duration without a thousands separator, such as 60000 or 60s")
		return fallback
	}

	d, err := time.ParseDuration(strings.ReplaceAll(value, " ", ""))
	if parts := duration.FindStringSubmatch(value); parts != nil {
		given := unit
		if parts[2] != "" {
			given = units[parts[2]] // an unknown unit yields 0, which fails the range check below
		}
		var n float64
		n, err = strconv.ParseFloat(parts[1], 64)
		d = time.Duration(min(n*float64(given), float64(highest)+1))
	}

	if err != nil || d < lowest || d > highest {
		e.invalid(name, fmt.Sprintf("a duration from %v to %v, such as 5s (the default unit is %s)", lowest, highest,
			map[time.Duration]string{time.Second: "seconds", time.Millisecond: "milliseconds"}[unit]))
	}
	return d
}

// choice reads a variable that must be one of the allowed words, ignoring case. It returns the word in lower case.
func (e *environment) choice(name, fallback string, allowed ...string) string {
	word := strings.ToLower(e.get(name, fallback))
	if !slices.Contains(allowed, word) {
		e.invalid(name, strings.Join(allowed, ", "))
	}
	return word
}

func (e *environment) boolean(name string, fallback bool) bool {
	switch strings.ToLower(e.get(name, strconv.FormatBool(fallback))) {
	case "true", "yes", "on", "1":
		return true
	case "false", "no", "off", "0":
		return false
	}
	e.invalid(name, "true or false")
	return false
}

// list reads a comma-separated list. It trims spaces and quotes from each item, and drops empty items.
func (e *environment) list(name string) (words []string) {
	for word := range strings.SplitSeq(e.get(name, ""), ",") {
		if word = strings.Trim(word, "\"' \t\r\n"); word != "" {
			words = append(words, word)
		}
	}
	return words
}

// types reads a list of protobuf message names. It also accepts type URLs, such as type.googleapis.com/bank.v1.Account,
// and strips their prefix.
func (e *environment) types(name string) []string {
	names := e.list(name)
	for i, word := range names {
		names[i] = word[strings.LastIndex(word, "/")+1:]
		if !protoreflect.FullName(names[i]).IsValid() {
			e.invalid(name, "a comma-separated list of fully qualified message names, such as bank.v1.Account")
			break
		}
	}
	return names
}

var headerName = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

func (e *environment) headers(name string) []string {
	names := e.list(name)
	if slices.ContainsFunc(names, func(word string) bool { return !headerName.MatchString(word) }) {
		e.invalid(name, "a comma-separated list of header names, such as x-user-id")
	}
	return names
}
