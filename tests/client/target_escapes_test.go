package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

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
