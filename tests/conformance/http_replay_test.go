package conformance_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// recordedURL matches the addresses of the recorded HTTP servers.
var recordedURL = regexp.MustCompile(`http://127\.0\.0\.1:21[23]3|https://127\.0\.0\.1:292[0-3]|https?://127\.0\.0\.1:232[0-3]`)

// An httpPair is a recorded request with its reply.
type httpPair struct {
	n            int // the line of the request
	method, path string
	login        []string // login and password, or nil
	header       http.Header
	body         string // of the request
	hasBody      bool
	reply        httpReply
	cut          bool // the body of the reply was not recorded completely
}

type httpReply struct {
	status int
	reason string
	header http.Header
	body   string
}

// parseHTTP reads a recording of HTTP. Each block begins with ===. Lines of the request begin with >, and lines of
// the reply's head with <. The body of the reply comes after an empty line.
func parseHTTP(text string) ([]httpPair, error) {
	var pairs []httpPair
	var p *httpPair
	inBody := false
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	for i, l := range lines {
		sent, isSent := strings.CutPrefix(l, "> ")
		head, isHead := strings.CutPrefix(l, "< ")
		switch {
		case strings.HasPrefix(l, "==="):
			p, inBody = nil, false
		case inBody:
			p.reply.body += l + "\n"
		case isSent && p == nil:
			pairs = append(pairs, httpPair{n: i + 1, header: http.Header{}, reply: httpReply{header: http.Header{}}})
			p = &pairs[len(pairs)-1]
			p.method, p.path, _ = strings.Cut(sent, " ")
			if path, login, ok := strings.Cut(strings.TrimSuffix(p.path, ")"), " ("); ok {
				p.path, p.login = path, strings.SplitN(login, ":", 2)
			}
		case isSent:
			name, value, _ := strings.Cut(sent, ": ")
			if name == "body" {
				p.body, p.hasBody = value, true
			} else {
				p.header.Set(name, value)
			}
		case isHead && strings.HasPrefix(head, "("): // the duration of the request
		case isHead && p != nil && p.reply.status == 0:
			var version, rest string
			version, rest, _ = strings.Cut(head, " ")
			code, reason, _ := strings.Cut(rest, " ")
			n, err := strconv.Atoi(code)
			if err != nil || version != "HTTP/1.1" {
				return nil, fmt.Errorf("line %d: expected a status line, got %q", i+1, head)
			}
			p.reply.status, p.reply.reason = n, reason
		case isHead && p != nil:
			name, value, _ := strings.Cut(head, ": ")
			p.reply.header.Add(textproto.CanonicalMIMEHeaderKey(strings.TrimSuffix(name, ":")), value)
		case l == "" && p != nil && p.reply.status != 0:
			inBody = true
		case l != "":
			return nil, fmt.Errorf("line %d: unexpected text %q", i+1, l)
		}
	}
	for i := range pairs {
		a := &pairs[i].reply
		a.body = strings.TrimSpace(a.body)
		pairs[i].cut = strings.Contains(a.body, "\n... (cut here, ") || strings.HasPrefix(a.body, "(trimmed: ")
	}
	return pairs, nil
}

// comparedHeaders are the headers that matter to a client. The others come from the HTTP library, or are for web
// pages from other origins.
var comparedHeaders = []string{
	"Content-Type", "Location", "Www-Authenticate", "Es-Currentversion", "Es-Position", "Cache-Control", "Vary", "Etag",
}

func readHTTP(t *testing.T, rec *recording) []httpPair {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(capturesDir, filepath.FromSlash(rec.path)))
	require.NoError(t, err)
	pairs, err := parseHTTP(string(b))
	require.NoError(t, err)
	return pairs
}

// replayHTTP plays a recording of HTTP to a new server.
func replayHTTP(t *testing.T, rec *recording) {
	t.Helper()
	pairs := readHTTP(t, rec)
	// Without a log on disk, the headers for caches differ from those of a real server.
	srv := newServed(t, server.Config{DB: t.TempDir(), Dialect: rec.dialect(), Projections: !rec.withoutProjections(), EnableAtomPubOverHTTP: true})
	admin := dialPeer(t, srv)
	problems := rec.storedBefore(admin)
	p := httpPlayer{t: t, url: srv.HTTPURL(), ids: map[string]string{}, newer: rec.list != nil, ready: func() {
		admin.waitForWriter()
		require.NoError(t, srv.WaitForProjections(t.Context()))
	}}
	more, found, compared := p.play(rec, pairs)
	problems = append(problems, more...)
	for _, problem := range append(problems, rec.unlisted(found)...) {
		t.Error(problem)
	}
	t.Logf("%d of %d recorded replies compared, %d ranges left out, %d differences in the manifest", compared, len(pairs), len(rec.words), len(rec.diffs))
}

// withoutProjections reports whether the recorded server ran without projections: that of 20.10.5.
func (r *recording) withoutProjections() bool { return strings.Contains(r.path, "eventstore-20.10.5/") }

// httpPlayer plays a recording to one server.
type httpPlayer struct {
	t   testing.TB
	url string
	ids map[string]string // maps recorded ids, positions and hashes to those of this run
	// newer is set for a recording of a server from 20.6 on. A proxy wrote its reasons, and its ETags end with a hash
	// that is another one after each start.
	newer bool
	// ready waits until the next request may be sent.
	ready func()

	dial func(ctx context.Context, network, addr string) (net.Conn, error) // nil for real sockets
}

func (p *httpPlayer) play(rec *recording, pairs []httpPair) (problems []string, found []difference, compared int) {
	owns := make(map[int]bool, len(rec.owns))
	for _, w := range rec.words {
		if !slices.ContainsFunc(pairs, func(x httpPair) bool { return w.has(x.n) }) {
			problems = append(problems, w.String()+": these lines have no request")
		}
	}
	for i := range pairs {
		x := &pairs[i]
		if slices.ContainsFunc(rec.words, func(w inWords) bool { return w.has(x.n) }) {
			continue
		}
		p.ready()
		ours := p.send(x)
		if id, ok := strings.CutPrefix(ours.body, "ScavengeId: "); ok && x.method == http.MethodPost {
			p.waitForScavenge(id)
		}
		differences := p.differences(x, ours)
		compared++
		if at := slices.IndexFunc(rec.owns, func(o own) bool { return o.has(x.n) }); at >= 0 {
			head := slices.DeleteFunc(slices.Clone(differences), func(d difference) bool { return strings.HasPrefix(d.field, "body") })
			owns[at] = owns[at] || len(differences) > len(head)
			differences = head
		}
		found = append(found, differences...)
	}
	for i, differs := range owns {
		if !differs {
			problems = append(problems, rec.owns[i].String()+": nothing differs; delete the entry")
		}
	}
	return problems, found, compared
}

// waitForWriter returns when the server has written everything, such as parked messages. It sends a write that the
// server refuses.
func (p *peer) waitForWriter() {
	p.t.Helper()
	var m pb.WriteEventsCompleted
	refused := messages.Append{Stream: "nothing-to-see", Expected: 1, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t"}}}
	p.call(&refused, p.admin()...).into(p.t, messages.WriteEventsCompleted, &m)
	require.Equal(p.t, messages.WrongExpectedVersion, m.GetResult())
}

// waitForScavenge returns when a scavenge has written its last event, which has the number 1.
func (p *httpPlayer) waitForScavenge(id string) {
	p.t.Helper()
	last := httpPair{
		method: http.MethodGet, path: "/streams/$scavenges-" + id + "/1", login: []string{"admin", "changeit"},
		header: http.Header{"Accept": {"application/json"}},
	}
	require.Eventually(p.t, func() bool { return p.send(&last).status == http.StatusOK }, testTimeout, time.Millisecond)
}

// send sends a recorded request with the ids of this run in its path.
func (p *httpPlayer) send(x *httpPair) httpReply {
	p.t.Helper()
	var body io.Reader
	if x.hasBody {
		body = strings.NewReader(x.body)
	}
	path := anID.ReplaceAllStringFunc(x.path, func(id string) string { return cmp.Or(p.ids[id], id) })
	r, err := http.NewRequestWithContext(p.t.Context(), x.method, p.url+path, body)
	require.NoError(p.t, err, "line %d", x.n)
	r.Header = x.header.Clone()
	if tag := anETag.FindStringSubmatch(r.Header.Get("If-None-Match")); tag != nil {
		r.Header.Set("If-None-Match", `"`+tag[1]+";"+cmp.Or(p.ids[tag[2]], tag[2])+`"`)
	}
	if x.hasBody && r.Header.Get("Content-Type") == "" {
		r.Header.Set("Content-Type", "application/json") // the recording does not contain this header
	}
	if x.login != nil {
		r.SetBasicAuth(x.login[0], x.login[1])
	}
	transport := &http.Transport{DialContext: p.dial, DisableKeepAlives: true, DisableCompression: true}
	a, err := transport.RoundTrip(r)
	require.NoError(p.t, err, "line %d", x.n)
	defer a.Body.Close() //nolint:errcheck // the body was read
	b, err := io.ReadAll(bufio.NewReader(a.Body))
	require.NoError(p.t, err, "line %d", x.n)
	_, reason, _ := strings.Cut(a.Status, " ")
	return httpReply{a.StatusCode, reason, a.Header, strings.TrimSpace(strings.ReplaceAll(string(b), "\r\n", "\n"))}
}

// differences compares a reply with the recorded one.
func (p *httpPlayer) differences(x *httpPair, ours httpReply) (found []difference) {
	differs := func(field, recorded, got string) {
		found = append(found, difference{x.n, field, recorded, got})
	}
	if x.reply.status != ours.status {
		differs("status", strconv.Itoa(x.reply.status), strconv.Itoa(ours.status))
	}
	if x.reply.reason != ours.reason && !p.newer {
		differs("reason", or(x.reply.reason), or(ours.reason))
	}
	for _, name := range comparedHeaders {
		recorded, got := x.reply.header.Get(name), ours.header.Get(name)
		if !p.same(recorded, got) && (!p.newer || !isPosition(recorded) || !isPosition(got)) {
			differs(strings.ToLower(name), or(recorded), or(got))
		}
	}
	if x.cut {
		return found
	}
	recorded, isJSON := jsonOf(x.reply.body)
	got, ours2JSON := jsonOf(ours.body)
	switch {
	case isJSON && ours2JSON:
		p.compare("body", recorded, got, differs)
	case !p.same(x.reply.body, ours.body):
		differs("body", or(strconv.Quote(x.reply.body)), or(strconv.Quote(ours.body)))
	}
	return found
}

func or(text string) string {
	if text == "" {
		return absent
	}
	return text
}

func jsonOf(text string) (v any, ok bool) {
	return v, json.Unmarshal([]byte(text), &v) == nil
}

// An entry in the manifest must fail if nothing differs. Lines with an unknown format must fail too.
func TestHTTPEntriesMustBeTrue(t *testing.T) {
	const text = `=== a remark

> GET /nothing (admin:changeit)
> Accept: application/json
< (after 1 ms)
< HTTP/1.1 404 Not Found
< Date: Sat, 21 Nov 2026 09:40:59 GMT



===
> POST /ping
> body: {"a": 1}
< HTTP/1.1 405 No Such Method

{"b":
 1}
`
	pairs, err := parseHTTP(text)
	require.NoError(t, err)
	require.Len(t, pairs, 2)
	require.Equal(t, []string{"admin", "changeit"}, pairs[0].login)
	require.Equal(t, 12, pairs[1].n)
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	play := func(rec *recording) ([]string, []difference) {
		p := httpPlayer{t: t, url: srv.HTTPURL(), ids: map[string]string{}, ready: func() {}}
		problems, found, _ := p.play(rec, pairs)
		return problems, found
	}
	problems, found := play(&recording{})
	require.Empty(t, problems)
	require.Equal(t, []difference{
		{12, "reason", "No Such Method", "Method Not Allowed"}, {12, "body", `"{\"b\":\n 1}"`, `""`},
	}, found)
	problems, found = play(&recording{owns: []own{{lineRange{3, 3}, "w"}, {lineRange{12, 12}, "x"}}})
	require.Equal(t, []string{"frames 3-3, depends on the recorded server (w): nothing differs; delete the entry"}, problems)
	require.Equal(t, []difference{{12, "reason", "No Such Method", "Method Not Allowed"}}, found)

	for _, bad := range []string{"hello", "> GET /\n< HTTP/1.1 x y\n", "> GET /\n< HTTP/2 200 OK\n"} {
		_, err := parseHTTP(bad)
		require.Error(t, err)
	}
}
