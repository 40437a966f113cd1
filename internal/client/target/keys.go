package target

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// key is a setting that a connection string can have. A test checks that docs/reference/settings.md lists all keys.
type key struct {
	name string
	set  func(o *Options, value string) error
}

var keys = []key{
	{"name", func(o *Options, v string) error { o.Name = v; return nil }},
	{"timeout", duration(func(o *Options) *time.Duration { return &o.Timeout })},
	{"heartbeatInterval", duration(func(o *Options) *time.Duration { return &o.HeartbeatInterval })},
	{"heartbeatTimeout", duration(func(o *Options) *time.Duration { return &o.HeartbeatTimeout })},
	{"maxAttempts", number(func(o *Options) *int { return &o.MaxAttempts }, 0)},
	{"reconnectDelay", func(o *Options, v string) error {
		var first time.Duration
		if err := duration(func(*Options) *time.Duration { return &first })(o, v); err != nil {
			return err
		}
		o.Backoff = func() backoff.BackOff { return Doubling(first) }
		return nil
	}},
	{"maxInFlight", number(func(o *Options) *int { return &o.MaxInFlight }, 1)},
	{"maxInFlightBytes", number(func(o *Options) *int { return &o.MaxInFlightBytes }, 1)},
	{"queue", number(func(o *Options) *int { return &o.MaxWaiting }, 0)},
	{"batches", func(o *Options, v string) error {
		yes, err := parseBool(v)
		o.Batches = &yes
		return err
	}},
	{"failFast", boolean(func(o *Options) *bool { return &o.FailFast })},
	{"readOnly", boolean(func(o *Options) *bool { return &o.ReadOnly })},
	{"authenticate", boolean(func(o *Options) *bool { return &o.Authenticate })},
	{"requireLeader", func(o *Options, v string) error {
		yes, err := parseBool(v)
		o.RequireLeader = &yes
		return err
	}},
	{"preference", func(o *Options, v string) (err error) {
		o.Preference, err = parsePreference(v)
		return err
	}},
	{"gossip", func(o *Options, v string) error {
		if v != "http" && v != "https" {
			return errors.New("want http or https")
		}
		o.GossipScheme = v
		return nil
	}},
	{"gossipTimeout", duration(func(o *Options) *time.Duration { return &o.GossipTimeout })},
	{"tls", boolean(func(o *Options) *bool { return &o.TargetTLS.On })},
	{"tlsCA", func(o *Options, v string) error { o.TargetTLS.CA = v; return nil }},
	{"tlsServerName", func(o *Options, v string) error { o.TargetTLS.ServerName = v; return nil }},
	{"tlsInsecureSkipVerify", boolean(func(o *Options) *bool { return &o.TargetTLS.SkipVerify })},
	{"userCertFile", func(o *Options, v string) error { o.TargetTLS.UserCert = v; return nil }},
	{"userKeyFile", func(o *Options, v string) error { o.TargetTLS.UserKey = v; return nil }},
}

func keyNamed(name string) *key {
	for i := range keys {
		if strings.EqualFold(keys[i].name, name) {
			return &keys[i]
		}
	}
	return nil
}

func keyNames() []string {
	names := make([]string, len(keys))
	for i := range keys {
		names[i] = keys[i].name
	}
	return names
}

// duration returns a setter that parses a positive duration into an option, and caps it at pause.Longest.
func duration(field func(*Options) *time.Duration) func(*Options, string) error {
	return func(o *Options, v string) error {
		d, err := time.ParseDuration(v)
		if err != nil || d <= 0 {
			return errors.New(`want a duration such as "1.5s" or "750ms"`)
		}
		*field(o) = min(d, pause.Longest)
		return nil
	}
}

func number(field func(*Options) *int, least int) func(*Options, string) error {
	return func(o *Options, v string) error {
		n, err := strconv.Atoi(v)
		if err != nil || n < least {
			return fmt.Errorf("want a number of at least %d", least)
		}
		*field(o) = n
		return nil
	}
}

func boolean(field func(*Options) *bool) func(*Options, string) error {
	return func(o *Options, v string) (err error) {
		*field(o), err = parseBool(v)
		return err
	}
}

func parseBool(v string) (bool, error) {
	switch strings.ToLower(v) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}
	return false, errors.New("want true or false")
}

// parsePreference parses a node preference, such as "leader". Its error quotes only a short value, because a longer
// value may contain a password.
func parsePreference(v string) (cluster.Preference, error) {
	p, err := cluster.ParsePreference(v)
	if err != nil && !shortValue().MatchString(v) {
		err = errors.New("want leader, follower, readOnlyReplica or random")
	}
	return p, err
}

// nearest returns the element of names that is most similar to name, for the "did you mean" in an error.
func nearest(name string, names []string) string {
	best, least := "", len(name)+1000
	for _, n := range names {
		if d := distance(strings.ToLower(name), strings.ToLower(n)); d < least {
			best, least = n, d
		}
	}
	return best
}

// distance returns the Levenshtein distance. It compares only the beginning of a long string.
func distance(a, b string) int {
	a = a[:min(len(a), 64)]
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
