package server

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// manyEvents returns more events than the server stores in one commit.
func manyEvents(n int) []messages.NewEvent {
	events := make([]messages.NewEvent, n)
	for i := range events {
		events[i] = messages.NewEvent{ID: uuid.New(), Type: "many", Data: []byte("some data")}
	}
	return events
}

// A large append on disk does not hold up appends to other streams. Nobody sees a part of it.
func TestALargeAppendHoldsUpNobody(t *testing.T) {
	dir := t.TempDir()
	n := runOn(t, dir)
	events := manyEvents(testenv.ByLane(10_000, 100_000))
	done := make(chan messages.AppendCompleted, 1)
	request := func(stream string, events []messages.NewEvent, reply func(*core.Outcome)) *core.Request {
		r := n.core.NewRequest()
		r.Command, r.Requester = messages.WriteEvents, &requester{reply}
		r.Write = messages.Append{Stream: stream, Expected: core.ExpectAny, Events: events}
		return r
	}
	// One small append is always waiting, because each reply submits the next one. The writer calls all replies.
	finished, overtook := false, 0
	var overtake func() *core.Request
	overtake = func() *core.Request {
		return request("other", manyEvents(1), func(c *core.Outcome) {
			if !finished && c.Answer.Result == messages.Success {
				overtook++
				n.core.Submit(overtake())
			}
		})
	}
	large := request("large", slices.Clone(events), func(c *core.Outcome) {
		finished = true
		done <- c.Answer
	})
	large.Write.Expected = core.ExpectNoStream
	n.core.Submit(large, overtake())
	others := int64(0)
	var a messages.AppendCompleted
	for waits := true; waits; {
		head, err := n.core.Store.Head("large", n.core.Store.Tip().Commit)
		require.NoError(t, err)
		require.Contains(t, []int64{-1, int64(len(events)) - 1}, head.Last)
		result, err := n.core.WriteEvent("small", others-1, messages.NewEvent{Type: "small"})
		require.NoError(t, err)
		require.Equal(t, messages.Success, result)
		others++
		select {
		case a = <-done:
			waits = false
		default:
		}
	}
	require.Equal(t, messages.Success, a.Result, a.Message)
	require.EqualValues(t, len(events)-1, a.Last)
	// The first one always overtakes. The others compete with the chunks, of which only the full lane has many.
	require.GreaterOrEqual(t, overtook, testenv.ByLane(1, 3), "appends that came later and were confirmed earlier")
	check := func() {
		last := store.Position{}
		next := int64(0)
		require.NoError(t, n.core.Store.Log(store.Position{}, n.core.Store.Tip().Commit, func(r *store.Record) bool {
			require.True(t, last.Before(r.Position()))
			if last = r.Position(); r.Stream == "large" {
				require.Equal(t, next, r.Number)
				require.Equal(t, events[next].ID, r.ID)
				next++
			}
			return true
		}))
		require.EqualValues(t, len(events), next)
		require.Equal(t, a.Commit, func() (at int64) {
			require.NoError(t, n.core.Store.Events("large", a.Last, a.Last, last.Commit, func(r *store.Record) bool { at = r.Commit; return false }))
			return at
		}())
	}
	check()
	n = n.restarted(t, dir)
	check()
	repeated, err := n.core.Write(&messages.Append{Stream: "large", Expected: core.ExpectNoStream, Events: events})
	require.NoError(t, err)
	require.Equal(t, messages.Success, repeated.Result)
	require.Equal(t, a.Last, repeated.Last, "the same append again is recognized")
}

// Requests that concern the stream of a large append wait for it. They are decided in the order in which they came.
func TestRequestsForTheStreamOfALargeAppendWait(t *testing.T) {
	n := runOn(t, t.TempDir())
	large := testenv.ByLane(5000, 20_000)
	writeTo := func(stream string, expected int64, events int) *core.Request {
		r := n.core.NewRequest()
		r.Command = messages.WriteEvents
		r.Write = messages.Append{Stream: stream, Expected: expected, Events: manyEvents(events)}
		return r
	}
	write := func(expected int64, events int) *core.Request { return writeTo("s", expected, events) }
	var group sync.WaitGroup
	var results []string
	ask := func(r *core.Request) *core.Request {
		group.Add(1)
		r.Requester = &requester{reply: func(c *core.Outcome) {
			results = append(results, fmt.Sprint(c.Answer.Result, " ", c.Answer.Last))
			group.Done()
		}}
		return r
	}
	remove := n.core.NewRequest()
	remove.Command, remove.Write.Stream, remove.Write.Expected = messages.DeleteStream, "s", core.ExpectAny
	n.core.Submit(
		ask(write(core.ExpectNoStream, large)),
		ask(write(core.ExpectNoStream, 1)),
		ask(write(int64(large-1), 1)),
		ask(write(core.ExpectAny, large)),
		ask(remove),
		ask(write(core.ExpectNoStream, large)), // undeletes the stream
		ask(write(core.ExpectAny, 1)),
		ask(writeTo("other", core.ExpectAny, large)), // waits, and so does the next one
		ask(writeTo("other", core.ExpectAny, 1)),
	)
	group.Wait()
	success := func(last int) string { return fmt.Sprint("Success ", last) }
	require.Equal(t, []string{
		success(large - 1), "WrongExpectedVersion -2147483648", success(large), success(2 * large), success(0),
		success(3 * large), success(3*large + 1), success(large - 1), success(large),
	}, results)
}

// requester passes each reply to a function.
type requester struct{ reply func(c *core.Outcome) }

func (r *requester) Reply(_ *core.Origin, c *core.Outcome) { r.reply(c) }
func (r *requester) Flush()                                {}
func (r *requester) BodyReleased(int)                      {}
