package chief_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The page after such a redirect has not got the command, so its empty body must not count as "no events".
func TestARedirectWithoutTheRequestIsNoReplyOfAWriteHandler(t *testing.T) {
	w := httpWriter(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			http.Redirect(w, r, "/login", http.StatusFound)
		}
	})
	_, err := w.HandleCommand(t.Context(), nil, nil, nil)
	require.ErrorContains(t, err, "302 Found")
}

func TestAWriteHandlerMayReplyWithAMarkOrNothing(t *testing.T) {
	const event = `{"event":"CgFh"}` + "\r\n"
	wide := strings.Join(strings.Split(event, ""), "\x00") // UTF-16, without the first or the last zero
	for body, want := range map[string]string{
		"\uFEFF" + event: "a", "\xFF\xFE" + wide + "\x00": "a", "\xFE\xFF\x00" + wide: "a", "": "", "\r\n": "", "\xFF\xFE": "",
	} {
		w := httpWriter(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
		events, err := w.HandleCommand(t.Context(), nil, nil, nil)
		require.NoError(t, err)
		require.Equal(t, want, append(events, nil)[0].GetTypeUrl())
	}
}
