package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// fakeInterruptedAppends makes $all show the events of a-X as events of a-1. So they look like the rest of an
// interrupted append. If during is not nil, it is called once, when a run knows the end of $all and begins to read up
// to there.
func (s side) fakeInterruptedAppends(during func()) {
	var once sync.Once
	s.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.ReadAllEventsForward && during != nil {
			once.Do(during)
		}
		if f.Command != messages.ReadAllEventsForwardCompleted {
			return eventstoretest.Pass
		}
		return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("a-X"), []byte("a-1")))
	})
}

// direct returns a client that bypasses Intercept.
func (s side) direct() *eventstore.Client {
	c, err := eventstore.Connect(s.T.Context(), s.Server.DirectURL(), eventstore.WithDialer(s.Server.Dial))
	require.NoError(s.T, err)
	s.T.Cleanup(func() { require.NoError(s.T, c.Close()) })
	return c
}

func someEvents(n int) (events []eventstore.EventData) {
	for i := range n {
		e := eventstore.JSONEvent("added", i)
		e.ID = [16]byte{1, byte(i)}
		events = append(events, e)
	}
	return events
}

func TestTheRestOfAnInterruptedAppendIsNotCopied(t *testing.T) {
	other := []eventstore.EventData{eventstore.JSONEvent("added", "other"), eventstore.JSONEvent("added", "another")}
	for name, c := range map[string]struct{ first, second []eventstore.EventData }{
		"repeated":          {someEvents(2), someEvents(3)},
		"replaced":          {someEvents(2), other},
		"replaced by fewer": {someEvents(3), other[:1]},
		"never repeated":    {first: someEvents(2)},
	} {
		t.Run(name, func(t *testing.T) {
			eachMove(t, func(t *testing.T, to, from side, move func() streamcopy.Report) {
				from.Must(from.Append(t.Context(), "a-X", eventstore.NoStream, c.first))
				from.Add("b-1")
				from.Must(from.Append(t.Context(), "a-1", eventstore.NoStream, c.second))
				from.fakeInterruptedAppends(nil)
				for range 2 {
					move()
					require.Equal(t, from.Shown("a-1"), to.Shown("a-1"))
					from.Add("a-1")
				}
			})
		})
	}
}

// Old servers could give a number twice, and then show the earlier event.
func TestOfTwoEventsWithOneNumberTheShownOneIsCopied(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1", "a-X", "a-1")
		from.fakeInterruptedAppends(nil)
		directly(t, to, from)
		require.Equal(t, from.Shown("a-1"), to.Shown("a-1"))
	})
}

func TestAnInterruptedAppendIsRepeatedDuringARun(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-X", "a-X", "b-1")
		writer := from.direct()
		from.fakeInterruptedAppends(func() {
			_, err := writer.Append(t.Context(), "a-1", eventstore.NoStream, someEvents(3))
			assert.NoError(t, err)
		})
		require.EqualValues(t, 1, directly(t, to, from).Events)
		directly(t, to, from)
		require.Equal(t, from.Shown("a-1"), to.Shown("a-1"))
	})
}

// A run copies the source as it was at the end of the scan. The next run copies the change.
func TestAChangeDuringTheScanIsLeftToTheNextRun(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *eventstore.Client, *eventstore.Transaction) (eventstore.WriteResult, error){
		"commit": func(t *testing.T, _ *eventstore.Client, tx *eventstore.Transaction) (eventstore.WriteResult, error) {
			return tx.Commit(t.Context())
		},
		"append": func(t *testing.T, c *eventstore.Client, _ *eventstore.Transaction) (eventstore.WriteResult, error) {
			return c.Append(t.Context(), "a-1", eventstore.Any, someEvents(3))
		},
		"truncate": func(t *testing.T, c *eventstore.Client, _ *eventstore.Transaction) (eventstore.WriteResult, error) {
			return c.SetMetadata(t.Context(), "a-1", eventstore.Any, eventstore.StreamMetadata{TruncateBefore: 2})
		},
		"delete": func(t *testing.T, c *eventstore.Client, _ *eventstore.Transaction) (eventstore.WriteResult, error) {
			return c.Delete(t.Context(), "a-1", eventstore.Any)
		},
		"hard delete": func(t *testing.T, c *eventstore.Client, _ *eventstore.Transaction) (eventstore.WriteResult, error) {
			return c.HardDelete(t.Context(), "a-1", eventstore.Any)
		},
	} {
		withTwo(t, func(t *testing.T, to, from side) {
			from.Add("a-1", "a-1")
			from.PutMetadata("a-1", `{"$maxCount":2}`)
			writer := from.direct()
			tx, err := writer.StartTransaction(t.Context(), "a-1", eventstore.Any)
			require.NoError(t, err)
			require.NoError(t, tx.Write(t.Context(), someEvents(1)))
			time.Sleep(time.Second)
			from.Add("b-1")
			before := from.Shown("a-1")
			from.fakeInterruptedAppends(func() {
				_, err := change(t, writer, tx)
				assert.NoError(t, err)
			})
			directly(t, to, from)
			require.Equal(t, before, to.Shown("a-1"), name)
			require.NotEqual(t, before, from.Shown("a-1"), name)
			directly(t, to, from)
			require.Equal(t, from.Shown("a-1"), to.Shown("a-1"), name)
		})
	}
}

// The source shows events that its metadata would hide on the target, as 3.9 does with a number of more than 32 bits.
func TestRetentionThatOnlyTheSourceIgnoresIsNotObeyed(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1")
		from.PutMetadata("a-1", `{"$acl":{"$r":"hr"},"xtb":9}`)
		from.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var page pb.ReadAllEventsCompleted
			if f.Command != messages.ReadAllEventsForwardCompleted || proto.Unmarshal(f.Body, &page) != nil {
				return eventstoretest.Pass
			}
			return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("xtb"), []byte("$tb")))
		})
		require.Contains(t, notes(directly(t, to, from)), "ignores the metadata")
		require.Len(t, to.log("a-1", eventstore.Start), 2)
		m, err := to.Metadata(t.Context(), "a-1")
		require.NoError(t, err)
		require.Equal(t, []string{"hr"}, m.ACL.Read)
	})
}

func TestAStreamThatTheSourceCannotReadIsNamed(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "b-1")
		from.PutMetadata("a-1", `{"$maxAge":922337203685}`) // it reaches before the year 1
		r, err := transfer.Run(t.Context(), job(to, from))
		require.ErrorIs(t, err, streamcopy.ErrRefused)
		require.ErrorContains(t, errors.Join(r.Errors...), `"a-1": the source cannot read the stream`)
	})
}

func TestATimeoutStopsTheRunEvenIfTheGroupIsAlsoRejected(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		synctest.Wait()
		from.createGroup("$ce-a", "g", eventstore.Start)
		from.storeCheckpoint("$ce-a", "g", eventstore.After(0))
		from.park("$ce-a", "g", "0@a-1")
		from.replayed("$ce-a", "g", 1)

		from.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if readsLastOf(f, "$ce-a") {
				return eventstoretest.Answer(messages.BadRequest, []byte("rejected"))
			}
			return eventstoretest.Pass
		})
		from.ignoreReadsOf("$$$persistentsubscription-$ce-a::g-parked")

		j := job(to, from)
		j.InUse = true
		r, err := transfer.Run(t.Context(), j)
		require.ErrorIs(t, err, context.DeadlineExceeded, notes(r))
	})
}
