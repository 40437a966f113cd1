package main

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/eventsrctest"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestWithdraw(t *testing.T) {
	account := eventsrctest.For(t, newAccounts(eventsrc.Memory())).Given(Deposited{500}, Withdrawn{100})
	account.When(withdraw(400)).Then(Withdrawn{400})
	account.When(withdraw(401)).ThenError(errFunds)
}

// answer is what a test sees of a reply.
type answer struct {
	status int
	etag   string
	body   string
}

// sender sends a request to a process.
type sender func(method, path, body string, headers ...string) answer

// start starts the program.
func start(t *testing.T, args ...string) sender {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	ready, ended := make(chan string, 1), make(chan error, 1)
	args = append(args, "-listen", "127.0.0.1:0")
	go func() { ended <- run(ctx, args, func(url string) { ready <- url }) }()
	var url string
	select {
	case url = <-ready:
	case err := <-ended:
		require.FailNow(t, "the program has ended", "%v", err)
	}
	client := &http.Client{Transport: new(http.Transport), Timeout: time.Minute}
	t.Cleanup(func() {
		client.CloseIdleConnections()
		stop()
		require.NoError(t, <-ended)
	})
	return func(method, path, body string, headers ...string) answer {
		t.Helper()
		r, err := http.NewRequestWithContext(ctx, method, url+path, strings.NewReader(body))
		require.NoError(t, err)
		for _, header := range headers {
			name, value, _ := strings.Cut(header, ": ")
			r.Header.Add(name, value)
		}
		a, err := client.Do(r)
		require.NoError(t, err)
		defer func() { _ = a.Body.Close() }()
		text, err := io.ReadAll(a.Body)
		require.NoError(t, err)
		return answer{a.StatusCode, a.Header.Get("ETag"), strings.TrimSpace(string(text))}
	}
}

func TestTwoProcessesOnOneServer(t *testing.T) {
	target := eventstoretest.Run(t).URL()
	one, two := start(t, "-connect", target), start(t, "-connect", target)
	id := uuid.NewString()
	account := "/accounts/" + id
	etag := func(sequence string) string { return `"account-` + id + "." + sequence + `"` }

	require.Equal(t, 404, two("GET", account, "").status)
	require.Equal(t, 400, two("GET", account+strings.Repeat("x", 1024), "").status)
	require.Equal(t, answer{200, etag("0"), `{"cents":500}`}, one("POST", account+"/deposit", `{"cents":500}`))
	require.Equal(t, answer{200, etag("0"), `{"cents":500}`}, two("GET", account, ""), "the other process sees the deposit")
	require.Equal(t, answer{304, etag("0"), ""}, two("GET", account, "", "If-None-Match: "+etag("0")))

	require.Equal(t, answer{200, etag("1"), `{"cents":400}`}, one("POST", account+"/withdraw", `{"cents":100}`, "If-Match: "+etag("0")))
	require.Equal(t, 412, two("POST", account+"/withdraw", `{"cents":100}`, "If-Match: "+etag("0")).status, "the other process has seen only the deposit")
	require.Equal(t, answer{200, etag("1"), `{"cents":400}`}, two("GET", account, "", "If-None-Match: "+etag("0")))
	require.Equal(t, answer{304, etag("1"), ""}, one("GET", account, "", "If-None-Match: "+etag("1")))

	require.Equal(t, 409, two("POST", account+"/withdraw", `{"cents":401}`).status)
	require.Regexp(t, `^\[{"cents":500,"time":"[^"]*Z"},{"cents":400,"time":"[^"]*Z"}\]$`, two("GET", account+"/history", "").body)
}

// Many clients have seen the same state, and want to change it. Only one of them may.
func TestOnlyOneChangeOfAState(t *testing.T) {
	target := eventstoretest.Run(t).URL()
	one, two := start(t, "-connect", target), start(t, "-connect", target)
	account := "/accounts/" + uuid.NewString()
	seen := one("POST", account+"/deposit", `{"cents":500}`).etag
	var group sync.WaitGroup
	var done atomic.Int64
	for range 10 {
		for _, send := range []sender{one, two} {
			group.Go(func() {
				a := send("POST", account+"/withdraw", `{"cents":1}`, "If-Match: "+seen)
				if a.status == 200 {
					done.Add(1)
				} else {
					assert.Equal(t, 412, a.status, a.body)
				}
			})
		}
	}
	group.Wait()
	require.Equal(t, int64(1), done.Load())
	require.Equal(t, `{"cents":499}`, two("GET", account, "").body)
}

func TestBadRequests(t *testing.T) {
	send := start(t)
	for _, body := range []string{"", "{}", `{"cents":-5}`, `{"cents":1e18}`, `{"cents":"5"}`, "[" + strings.Repeat(" ", 2000)} {
		require.Equal(t, 400, send("POST", "/accounts/7/deposit", body).status, body)
	}
	require.Equal(t, 400, send("POST", "/accounts/7/deposit", `{"cents":5}`, "If-Match: account-7.0").status)
	require.Equal(t, 404, send("GET", "/accounts/7", "").status, "nothing was stored")
	require.Equal(t, 404, send("GET", "/accounts/7/history", "").status)
}

func TestConditions(t *testing.T) {
	none, now := eventsrc.Token{Stream: "account-7", Sequence: -1}, eventsrc.Token{Stream: "account-7", Sequence: 41}
	for _, c := range []struct {
		header string
		token  eventsrc.Token
		read   int // the status of a GET, or 0 if it goes on
		write  int // the status of a POST
	}{
		{`If-Match: "account-7.41"`, now, 0, 0},
		{`If-Match: "account-7.40"`, now, 412, 412},
		{`If-Match: "account-8.41"`, now, 412, 412},
		{`If-Match: W/"account-7.41"`, now, 412, 412},
		{`If-Match: "a,b" ,, W/"c",	"account-7.41" ,`, now, 0, 0},
		{`If-Match: "a", "b"`, now, 412, 412},
		{`If-Match: *`, now, 0, 0},
		{`If-Match: *`, none, 412, 412},
		{`If-Match: "account-7.-1"`, none, 412, 412},
		{`If-Match: account-7.41`, now, 400, 400},
		{`If-Match: "account-7.41" "b"`, now, 400, 400},
		{`If-Match: "account-7.41", "b`, now, 400, 400},
		{`If-Match: *, "account-7.41"`, now, 400, 400},
		{`If-Match: w/"account-7.41"`, now, 400, 400},

		{`If-None-Match: "account-7.41"`, now, 304, 412},
		{`If-None-Match: "account-7.40"`, now, 0, 0},
		{`If-None-Match: W/"account-7.41"`, now, 304, 412},
		{`If-None-Match: "a", "account-7.41"`, now, 304, 412},
		{`If-None-Match: *`, now, 304, 412},
		{`If-None-Match: *`, none, 0, 0},
		{`If-None-Match: nonsense`, now, 400, 400},
	} {
		name, value, _ := strings.Cut(c.header, ": ")
		for method, expected := range map[string]int{http.MethodGet: c.read, http.MethodHead: c.read, http.MethodPost: c.write} {
			status := 0
			var condition *conditionError
			if err := checkConditions(&http.Request{Method: method, Header: http.Header{name: {value}}}, c.token); err != nil {
				require.ErrorAs(t, err, &condition)
				status = condition.status
			}
			require.Equal(t, expected, status, "%s with %s", method, c.header)
		}
	}

	// A list can have several lines, and If-Match comes first.
	both := http.Header{"If-Match": {`"a"`, `"account-7.41"`}, "If-None-Match": {`"account-7.41"`}}
	require.ErrorContains(t, checkConditions(&http.Request{Method: http.MethodGet, Header: both}, now), "If-None-Match")
}
