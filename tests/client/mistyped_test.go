package client_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/mistyped"
)

// The errors of mistyped targets do not contain the password, wherever it is in the text.
func TestMistypedTargetsDoNotShowThePassword(t *testing.T) {
	for _, s := range []string{
		"tcp//admin:s3cret@node", "tcp:/admin:s3cret@node", "tcp:///admin:s3cret@node", "tcp://admin:s3cret@node:1113x",
		"tcp\uff1a//admin:s3cret@node", "admin:s3cret@node", "tcp://admin:s3cret@", "tcp://admin:s3cret@node/x",
		"tcp://admin:7/s3cret@node", "tcp://admin:/s3cret@node:1113", "tcp://admin:7?s3cret@node", "tcp://admin:7#s3cret@node",
		"tcp://admin:%s3cret@node", "tcp://admin:a@b/s3cret@node", "tcp://admin:a s3cret@node", "tls://admin:[s3cret@node",
		"discover://admin:7/s3cret@name", "gossip://admin:7/s3cret@a:2113,b:2113", "gossip://admin:1,2/s3cret@a,b",
		"GossipSeeds=admin:s3cret@a:2113,b:2113", "GossipSeeds=http://admin:s3cret@a:2113,http://b:2113",
		"ClusterDns=admin:s3cret@cluster", "ConnectTo=tcp://node; admin:s3cret=x", "ConnectTo=tcp://admin:7/s3cret@node",
		"ConnectTo=tcp://node;DefaultUserCredentials=s3cret",
	} {
		_, err := eventstore.ParseTarget(s)
		require.ErrorIs(t, err, eventstore.ErrArgument, s)
		require.NotContains(t, err.Error(), "s3cret", s)
	}
}

func TestNoErrorHasThePasswordOfAMistypedTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, target := range append(mistyped.Targets(), mistyped.With("PW", "admin:PW", "tcp://node?PW", "kurrentdb://node?PW=1", "tcp://admin@PW")...) {
			var log bytes.Buffer
			a, adminErr := admin.New(target, withoutHosts(&log)...)
			if adminErr == nil {
				_, adminErr = a.Users(t.Context())
			}
			for _, err := range []error{connectBriefly(t, target, &log), adminErr} {
				require.Error(t, err, target)
				assert.NotRegexp(t, mistyped.Password, err.Error(), target)
				if errors.Is(err, eventstore.ErrArgument) {
					assert.Regexp(t, `want |write |did you mean|must |give |put |is required|keys may contain only|is empty`, err.Error(), target)
				}
			}
			assert.NotRegexp(t, mistyped.Password, log.String(), target)
		}
	})
}

// Targets come from files, forms and environment variables.
func TestTextAroundATargetIsIgnored(t *testing.T) {
	const target = "tcp://admin:changeit@node:1113"
	want, err := eventstore.ParseTarget(target)
	require.NoError(t, err)
	for _, s := range []string{target + "\n", target + "\r\n", " " + target + " ", "\ufeff" + target, `"` + target + `"`, "'" + target + "'\n", "\u00a0" + target} {
		got, err := eventstore.ParseTarget(s)
		require.NoError(t, err, "%q", s)
		require.Equal(t, want, got, "%q", s)
	}
}

// A generated password has a character that means something in a URL. The error says how to write it, and the result of
// that is the password.
func TestErrorSaysHowToWriteAPassword(t *testing.T) {
	for char, escaped := range map[string]string{"#": "%23", "%": "%25", "/": "%2F", "?": "%3F", " ": "%20"} {
		_, err := eventstore.ParseTarget("tcp://admin:s3" + char + "cret@node")
		require.ErrorContains(t, err, escaped+" for ", "%q", char)
		got, err := eventstore.ParseTarget("tcp://admin:s3" + escaped + "cret@node")
		require.NoError(t, err)
		require.Equal(t, "s3"+char+"cret", got.Password)
	}
}

// A URL cannot have letters beyond ASCII and some signs in its login and password. The error says how to write them.
func TestErrorSaysHowToWriteOtherCharacters(t *testing.T) {
	for _, target := range []string{
		"tcp://admin:s3cretä@node", "gossip://jörg:s3cret@a,b", "kurrentdb://jörg@node", "ConnectTo=tcp://admin:s3cretä@node",
		"tcp://admin:s3cret^@node", "tcp://admin:{s3cret}@node",
	} {
		_, err := eventstore.ParseTarget(target)
		require.ErrorContains(t, err, "%C3%A4 for ä", target)
		require.NotContains(t, err.Error(), "s3cret")
	}
	for _, target := range []string{"tcp://j%C3%B6rg:s3cret%C3%A4@node", "kurrentdb://jörg:s3cretä@node"} {
		got, err := eventstore.ParseTarget(target)
		require.NoError(t, err)
		require.Equal(t, []string{"jörg", "s3cretä"}, []string{got.User, got.Password})
	}
}
