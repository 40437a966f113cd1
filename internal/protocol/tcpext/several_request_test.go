package tcpext_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

func TestMetadataIsInvalidUnicodeOnlyWithAnUnpairedSurrogate(t *testing.T) {
	for text, valid := range map[string]bool{
		`\ud83d\ude00`:             true,
		`\ufffd\ud83d\ude00`:       true,
		`\uD83D\uDE00\uFFFD`:       true,
		`\ufffd\ud7a3`:             true,
		`\ufffd\\ud800`:            true,
		`\ud800`:                   false,
		`\uDC00`:                   false,
		`\\\ud800`:                 false,
		`\ude00\ud83d`:             false,
		`\ud83d \ude00`:            false,
		`\ud83d\\ude00`:            false,
		`\ud83d\ud83d\ude00`:       false,
		`\ufffd\ud83d\ude00\ude00`: false,
	} {
		for _, metadata := range []string{`{"a":"` + text + `"}`, `{"` + text + `":1}`} {
			event := messages.NewEvent{Type: "t", Metadata: []byte(metadata)}
			_, err := tcpext.SeveralRequest([]messages.Append{{Stream: "s", Events: []messages.NewEvent{event}}})
			if valid {
				require.NoError(t, err, metadata)
			} else {
				require.ErrorContains(t, err, "not valid Unicode", metadata)
			}
		}
	}
}
