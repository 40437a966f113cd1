package projections

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// log is a node with a new log in memory.
type log struct {
	*core.Node
	t    *testing.T
	stop chan struct{}
}

func openLog(t *testing.T) *log {
	t.Helper()
	l := &log{t: t, stop: make(chan struct{})}
	memory, err := core.OpenStore("")
	require.NoError(t, err)
	l.Node, err = core.Open(&core.Config{
		Dialect: new(core.Rules), Log: slog.New(slog.DiscardHandler), Store: memory, Now: time.Now, NewID: uuid.New, Stop: l.stop,
		Events: core.Events{First: func() []core.FirstEvent { return nil }},
	})
	require.NoError(t, err)
	l.Run()
	return l
}

// end closes the log.
func (l *log) end() {
	close(l.stop)
	require.NoError(l.t, l.Close())
}

func (l *log) append(stream string, e messages.NewEvent) {
	l.t.Helper()
	result, err := l.WriteEvent(stream, core.ExpectAny, e)
	require.NoError(l.t, err)
	require.Equal(l.t, messages.Success, result)
}

// data returns the data of the events of a stream.
func (l *log) data(stream string) (all []string) {
	l.t.Helper()
	v := l.View()
	require.NoError(l.t, v.Store.Events(stream, 0, store.DeletedNumber, v.At, func(r *store.Record) bool {
		all = append(all, string(core.EventData(r.Encoded)))
		return true
	}))
	return all
}

// step writes one batch of links, as if the server had started in this dialect and ended after the batch. It reports
// whether there are more records.
func (l *log) step(g core.Generation) (more bool) {
	l.t.Helper()
	l.Dialect.Generation = g
	p := New(l.Node)
	p.limit = 7
	require.NoError(l.t, p.resume())
	more, err := p.step()
	require.NoError(l.t, err)
	return more
}

// TestProjectionsResume checks that a new projector continues after the last link and writes no link twice.
func TestProjectionsResume(t *testing.T) {
	for _, g := range []core.Generation{core.Generation41, core.Generation20} {
		l := openLog(t)
		defer l.end()
		var want, correlated []string
		for i := range 50 {
			stream := fmt.Sprint("a-", i%7)
			e := messages.NewEvent{Type: "t"}
			link := fmt.Sprint(i/7, "@", stream)
			if i%3 == 0 && g == core.Generation20 {
				e.Metadata = []byte(`{"$correlationId":"c"}`)
				correlated = append(correlated, link)
			}
			l.append(stream, e)
			want = append(want, link)
		}
		// A user has written this link. Its position is after everything else.
		l.append("$ce-a", messages.NewEvent{Type: "$>", Data: []byte("0@a-1"), Metadata: []byte(`{"$v":"2:-1:1:3","$c":9223372036854775807,"$p":1}`)})
		for more := true; more; more = l.step(g) {
			l.append("$system", messages.NewEvent{Type: "t"}) // it gets no link
		}
		require.Equal(t, want, l.data("$et-t"))
		require.Equal(t, want, l.data("$ce-a")[1:])
		require.Len(t, l.data("$streams"), 7)
		require.Len(t, l.data("$category-a"), 7)
		require.Equal(t, correlated, l.data("$bc-c"))
	}
}

// TestALogWithoutCorrelations checks that $by_correlation_id also indexes the events that a server without this
// projection has indexed. The other projections write no link twice. The server ends after each batch, and its dialect
// changes.
func TestALogWithoutCorrelations(t *testing.T) {
	l := openLog(t)
	defer l.end()
	var want []string
	add := func(n int) {
		for range n {
			stream := []string{"a-1", "plain"}[len(want)%2]
			want = append(want, fmt.Sprint(len(want)/2, "@", stream))
			l.append(stream, messages.NewEvent{Type: "t", Metadata: []byte(`{"$correlationId":"c"}`)})
		}
	}
	for _, g := range []core.Generation{core.Generation41, core.Generation50, core.Generation41, core.Generation2310} {
		add(40)
		for range 3 { // most events are not indexed yet when the dialect changes
			l.step(g)
			add(1)
		}
		if g == core.Generation41 {
			require.Less(t, len(l.data("$bc-c")), len(l.data("$et-t")))
		}
	}
	for l.step(core.Generation2310) {
	}
	require.Equal(t, want, l.data("$bc-c"))
	require.Equal(t, want, l.data("$et-t"))
	require.Len(t, l.data("$ce-a"), (len(want)+1)/2)
	require.Len(t, l.data("$streams"), 2)
}

// TestWaitReturns checks that Wait returns when its context is done and when the server is closed.
func TestWaitReturns(t *testing.T) {
	l := openLog(t)
	l.append("s", messages.NewEvent{Type: "t"})
	p := New(l.Node)
	for more := true; more; {
		var err error
		more, err = p.step()
		require.NoError(t, err)
	}
	_, err := p.step() // this step reads the links themselves
	require.NoError(t, err)
	require.NoError(t, p.Wait(t.Context()), "there is nothing new")
	l.append("s", messages.NewEvent{Type: "t"})
	ended, end := context.WithCancel(t.Context())
	end()
	require.ErrorIs(t, p.Wait(ended), context.Canceled)
	waiting := make(chan error, 1)
	go func() { waiting <- p.Wait(t.Context()) }()
	l.end()
	require.ErrorIs(t, <-waiting, core.ErrClosed)
}

// Logs have this text, so it must keep its meaning.
func TestTheStoredFormOfABookmark(t *testing.T) {
	l := openLog(t)
	defer l.end()
	const stream = "$projections-$by_category-position"
	l.append(stream, messages.NewEvent{Type: "$ProjectionPosition", Data: []byte(`{"behind":true,"epoch":-1,"commit":7,"prepare":6}`)})
	l.append(stream, messages.NewEvent{Type: "other", Data: []byte(`{}`)})
	last, err := New(l.Node).lastBookmark(byCategory, l.Store.Tip().Commit)
	require.NoError(t, err)
	require.Equal(t, bookmark{Behind: true, Epoch: firstEpoch, Commit: 7, Prepare: 6}, last)
}
