package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Many people bid at the same time. The page shows the accepted bids, and each is higher than the one before.
func TestEachBidIsHigherThanTheOneBefore(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	args := []string{"-listen", "127.0.0.1:0"}
	if target := testenv.TCP.Get(); target != "" {
		args = append(args, "-connect", target)
	}
	ready, ended := make(chan string, 1), make(chan error, 1)
	go func() { ended <- run(ctx, args, func(url string) { ready <- url }) }()
	lot := <-ready + "/lots/" + uuid.NewString()
	client := &http.Client{Transport: new(http.Transport)}
	defer client.CloseIdleConnections()
	get := func(path, lastID string) *http.Response {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, lot+path, http.NoBody)
		require.NoError(t, err)
		r.Header.Set("Last-Event-ID", lastID)
		a, err := client.Do(r)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, a.StatusCode)
		return a
	}
	bid := func(bidder, cents string) (status int, text string) {
		form := url.Values{"bidder": {bidder}, "cents": {cents}}
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, lot+"/bids", strings.NewReader(form.Encode()))
		require.NoError(t, err)
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		a, err := client.Do(r)
		require.NoError(t, err)
		defer func() { _ = a.Body.Close() }()
		b, err := io.ReadAll(a.Body)
		require.NoError(t, err)
		return a.StatusCode, string(b)
	}
	html := get("", "")
	_ = html.Body.Close()
	live := get("/bids", "")
	defer func() { _ = live.Body.Close() }()

	status, _ := bid("", "5")
	require.Equal(t, http.StatusBadRequest, status)
	status, _ = bid(strings.Repeat("x", maxName+1), "5")
	require.Equal(t, http.StatusBadRequest, status)
	status, _ = bid("J\xf6rg", "5")
	require.Equal(t, http.StatusBadRequest, status)
	var group sync.WaitGroup
	for n := range 30 {
		group.Go(func() { bid(fmt.Sprint("bidder ", n), fmt.Sprint(100+n%10)) })
	}
	group.Wait()
	status, text := bid("late", "109")
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, text, "your bid must be higher than the current one")
	status, _ = bid("<b>last</b>", "200")
	require.Equal(t, http.StatusOK, status)

	highest := int64(0)
	for lines := bufio.NewScanner(live.Body); highest < 200; {
		require.True(t, lines.Scan(), lines.Err())
		var bidder string
		var cents int64
		if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
			_, err := fmt.Sscanf(data, `{"Bidder":%q,"Cents":%d}`, &bidder, &cents)
			require.NoError(t, err, data)
			require.Greater(t, cents, highest)
			highest = cents
		}
	}

	again := get("/bids", "0") // a browser that has the first bid connects again
	defer func() { _ = again.Body.Close() }()
	line, err := bufio.NewReader(again.Body).ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "id: 1\n", line)
	stop()
	require.NoError(t, <-ended)
}

// EventSource reconnects only after a response with status 200 and its own content type.
func TestABrowserReconnectsIfTheBidsCannotBeRead(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	handler, err := newAuction(client)
	require.NoError(t, err)
	require.NoError(t, client.Close())

	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/lots/1/bids", http.NoBody))

	require.Equal(t, http.StatusOK, response.Code)
	require.Equal(t, "text/event-stream", response.Header().Get("Content-Type"))
}
