package container

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// addSecurity enables authorization and TLS, which a real server requires unless INSECURE is true. DISABLE_TLS leaves
// only authorization.
func (t *translation) addSecurity(dev, disableTLS bool) {
	t.add("--no-auth", false)
	t.rejectMisspelled(setsPassword)
	for _, name := range []string{"ALLOW_ANONYMOUS_STREAM_ACCESS", "ALLOW_ANONYMOUS_ENDPOINT_ACCESS"} {
		if allowed := !t.dialect.NoAnonymous; t.boolean(name, allowed) != allowed {
			s, _ := t.get(name)
			t.fail("%s can only be %t in this dialect: anonymous clients have access with --dialect 22.6 and older, but not in newer dialects", s.name, allowed)
		}
	}

	cert, hasCert := t.get("CERTIFICATE_FILE")
	key, hasKey := t.get("CERTIFICATE_PRIVATE_KEY_FILE")
	insecure, explicit := t.get("INSECURE")
	wantsTLS := hasCert || explicit
	switch {
	case disableTLS:
	case t.before20() && wantsTLS:
		t.fail("%s requires TLS on every port, which this dialect does not support: use --dialect 20.10 or newer", cmp.Or(cert.name, insecure.name))
	case t.before20():
	case hasCert && hasKey:
		t.add("--tls-cert", cert.value)
		t.add("--tls-key", key.value)
	case t.serve["--tls-cert"] != "":
	case dev && !hasCert && !hasKey:
		t.add("--generate-certificate", true)
	default:
		t.fail("TLS is required because KURRENTDB_INSECURE is not true: set KURRENTDB_INSECURE=true, or %s; "+
			"if the settings are for version 4 or 5, whose clients use TCP, add --dialect 4.1 or --dialect 5.0 instead", usePEM)
	}
}

// addDefaultSecurity is for a container without settings of a real server, in which everyone is an administrator by
// default. It keeps that from happening to a user who has asked for security in another way.
func (t *translation) addDefaultSecurity() {
	hasCert := t.serve["--tls-cert"] != ""
	if !hasCert && t.serve["--no-auth"] != "false" {
		t.rejectMisspelled(asksForSecurity)
		return
	}

	t.add("--no-auth", false) // the user's own --no-auth comes later, and wins
	t.rejectMisspelled(setsPassword)
}

// misspelledPrefix matches the likely misspellings of KURRENTDB_ and EVENTSTORE_.
var misspelledPrefix = regexp.MustCompile(`(?i)^(KURRENT(_DB)?|KURENT_?DB|EVENT_?STORE_?DB|EVENT_STORE|ESDB)[_:]+`)

// rejectMisspelled records an error for each variable with a misspelled prefix for which isUnmet reports that it asks
// for more security than this server has. Other variables with such a prefix may belong to an application.
func (t *translation) rejectMisspelled(isUnmet func(key, value string) bool) {
	for _, pair := range t.Environ {
		name, value, _ := strings.Cut(pair, "=")
		prefix := misspelledPrefix.FindString(name)
		if prefix == "" || value == "" {
			continue
		}

		if rest := name[len(prefix):]; isUnmet(keyOf(rest), value) {
			t.fail("%s asks for security, but has no effect: rename it to KURRENTDB_%s, or remove it", name, rest)
		}
	}
}

// These patterns match the normalized names of settings.
var (
	passwordKey      = regexp.MustCompile(`^default(admin|ops)password$`)
	secureIfSetKey   = regexp.MustCompile(`^(certificate.|default(admin|ops).|auth(entication|orization)(type|config)$)`)
	secureIfFalseKey = regexp.MustCompile(`^(insecure|disabletls|allowanonymous.+)$`)
)

// setsPassword reports whether a setting replaces a default password.
func setsPassword(key, value string) bool { return passwordKey.MatchString(key) && value != "changeit" }

// asksForSecurity reports whether a setting asks for TLS, passwords or permissions.
func asksForSecurity(key, value string) bool {
	if secureIfFalseKey.MatchString(key) {
		return slices.Contains([]string{"false", "0", "no", "off"}, strings.ToLower(strings.Trim(value, `"' `)))
	}
	return secureIfSetKey.MatchString(key)
}
