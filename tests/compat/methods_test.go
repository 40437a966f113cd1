package compat

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// The files of methods have the gRPC methods of the embedded server. The first line names the dialects that serve them.
// Each other line is a call, in the order in which the test makes them: the method, its encoded requests, and a part of the
// first encoded reply or the code of an error. The bytes are Go strings, so the test does not depend on the generated code.
func TestMethods(t *testing.T) {
	t.Parallel()
	for _, name := range files(t, "methods") {
		calls := lines(t, "methods/"+name)
		dialects, ok := strings.CutPrefix(calls[0], "dialects ")
		require.True(t, ok, name)
		for dialect := range strings.FieldsSeq(dialects) {
			t.Run(name+"/"+dialect, func(t *testing.T) {
				t.Parallel()
				srv, err := server.Start(server.Config{Dialect: withoutTLS(t, dialect), Projections: true})
				require.NoError(t, err)
				defer func() { require.NoError(t, srv.Close()) }()
				for _, line := range calls[1:] {
					fields := strings.Split(line, "\t")
					require.Len(t, fields, 3, line)
					reply, status := call(t, srv.HTTPURL()+fields[0], unquoteAll(t, fields[1]))
					want := unquoteAll(t, fields[2])[0]
					if code, ok := strings.CutPrefix(want, "error "); ok {
						require.Regexp(t, "^"+statusCodes[code]+" ", status, line)
						continue
					}
					require.Empty(t, status, line)
					require.Contains(t, reply, want, line)
				}
			})
		}
	}
}

// statusCodes has the numbers of the codes that the files use.
var statusCodes = map[string]string{"NotFound": "5", "FailedPrecondition": "9"}

// unquoteAll returns the Go strings in a text, which has a blank between them.
func unquoteAll(t *testing.T, text string) (all []string) {
	t.Helper()
	for text != "" {
		quoted, err := strconv.QuotedPrefix(text)
		require.NoError(t, err, text)
		s, err := strconv.Unquote(quoted)
		require.NoError(t, err, text)
		all, text = append(all, s), strings.TrimPrefix(text[len(quoted):], " ")
	}
	return all
}

// call calls a gRPC method as the administrator, and returns the first reply. If there is none, it returns the code and
// the message of the status.
func call(t *testing.T, url string, requests []string) (reply, status string) {
	t.Helper()
	var body []byte
	for _, m := range requests {
		body = append(binary.BigEndian.AppendUint32(append(body, 0), uint32(len(m))), m...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	require.NoError(t, err)
	r.Header.Set("Content-Type", "application/grpc")
	r.SetBasicAuth("admin", "changeit")
	transport := &http.Transport{Protocols: new(http.Protocols), DisableKeepAlives: true}
	transport.Protocols.SetUnencryptedHTTP2(true)
	res, err := transport.RoundTrip(r)
	require.NoError(t, err, url)
	defer func() { require.NoError(t, res.Body.Close()) }()
	var head [5]byte
	if _, err := io.ReadFull(res.Body, head[:]); err != nil {
		require.ErrorIs(t, err, io.EOF, url)
		get := func(key string) string { return cmp.Or(res.Trailer.Get(key), res.Header.Get(key)) }
		return "", get("Grpc-Status") + " " + get("Grpc-Message")
	}
	m := make([]byte, binary.BigEndian.Uint32(head[1:]))
	_, err = io.ReadFull(res.Body, m)
	require.NoError(t, err, url)
	return string(m), ""
}
