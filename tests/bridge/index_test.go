package bridge_test

import (
	"cmp"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

// scavengedNode has the events 0 to 4,999 of the stream a-1, without those from 10 up to gapEnd. Like a real node, it keeps the
// entries of removed events in its index, and reports the end when a batch of entries has no event.
func scavengedNode(gapEnd uint64) script {
	const entries, batch = 5000, 2000
	return script{"Read": func(c scriptedCall) *rpc.Status {
		o := c.readOptions()
		from, left := o.GetAll().GetPosition().GetPrepare(), o.GetCount()
		if o.GetAll().GetEnd() != nil {
			from = 1 << 40
		}
		var numbers []uint64
		for n := range uint64(entries) {
			if at := 100 * (n + 1); at == from || at < from == o.GetBackward() {
				numbers = append(numbers, n)
			}
		}
		if o.GetBackward() {
			slices.Reverse(numbers)
		}
		size := entries
		if slices.Contains(o.GetFilter().GetStreams().GetPrefixes(), "$idx-ce-a") {
			size = int(min(left, batch))
		}
		for part := range slices.Chunk(numbers, size) {
			if part = slices.DeleteFunc(part, func(n uint64) bool { return n >= 10 && n < gapEnd }); len(part) == 0 {
				break
			}
			for _, n := range part[:min(uint64(len(part)), left)] {
				reply := event(n, "")
				reply.GetEvent().GetEvent().Stream = &rpcpb.StreamName{Name: []byte("a-1")}
				c.send(reply)
				left--
			}
		}
		return nil
	}}
}

func TestScavengedEntriesDoNotEndAnIndex(t *testing.T) {
	t.Parallel()
	count := func(t *testing.T, gapEnd uint64, from es.Checkpoint, opts ...es.ReadOption) (n int, err error) {
		synctest.Test(t, func(t *testing.T) {
			c := connect(t, startScripted(t, "26.1.0", scavengedNode(gapEnd)), scriptedTarget)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for _, failed := range c.ReadAll(ctx, from, append(opts, es.PageSize(5))...) {
				if err = cmp.Or(err, failed); failed == nil {
					n++
				}
			}
		})
		return n, err
	}
	for from, opts := range map[es.Checkpoint][]es.ReadOption{es.Start: nil, es.End: {es.Backward()}} {
		n, err := count(t, 1500, from, append(opts, es.StreamPrefix("$idx-ce-a"))...)
		require.NoError(t, err)
		require.Equal(t, 10+3500, n, "the node passes fewer than 2,000 entries if the count is large")

		_, err = count(t, 4900, from, append(opts, es.StreamPrefix("$idx-ce-a"))...)
		require.ErrorContains(t, err, "although more events follow, because a scavenge removed 2000 or more in a row")

		n, err = count(t, 4900, from, append(opts, es.Category("a"))...)
		require.NoError(t, err)
		require.Equal(t, 10+100, n, "a Category reads the log")
	}
}

// The node needs a second for each 100 positions of the log, and the only match is at 1,000.
func TestALongSearchKeepsItsCall(t *testing.T) {
	t.Parallel()
	for version, want := range map[string][]string{
		"23.10.6": {"filtered", "all", "subscription"}, // the second call finds the end of the log
		"22.10.5": {"filtered", "all"},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls := make(chan string, 100)
			c := connect(t, startScripted(t, version, script{"Read": func(c scriptedCall) *rpc.Status {
				switch o := c.readOptions(); {
				case o.GetSubscribe() != nil:
					calls <- "subscription"
					for at := uint64(100); at < 1000; at += 100 {
						time.Sleep(time.Second)
						c.send(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_Checkpoint_{Checkpoint: &rpcpb.ReadReply_Checkpoint{Commit: at}}})
					}
					c.send(event(9, ""), &rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{}})
					<-c.Context().Done()
				case o.GetFilter() != nil:
					calls <- "filtered"
					<-c.Context().Done()
				default:
					calls <- "all"
					c.send(event(9, ""))
				}
				return nil
			}}), scriptedTarget)
			pages := private.NewPager(c, es.AllStreams, 0, es.StreamPrefix("a"))
			defer pages.Close()
			var got []es.ResolvedEvent
			for page := (es.Page{}); !page.End; got = append(got, page.Events...) {
				var err error
				page, err = pages.Read(t.Context(), page.Next)
				require.NoError(t, err)
			}
			require.Len(t, got, 1)
			var made []string
			for len(calls) > 0 {
				made = append(made, <-calls)
			}
			require.Equal(t, want, made, version)
		})
	}
}
