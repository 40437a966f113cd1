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
