package listener_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// lateLog imitates a real server, which shows a write in its stream before the end of $all moves.
type lateLog struct {
	t *testing.T

	mu    sync.Mutex
	end   int64
	until time.Time
}

// hide keeps a write and all later ones out of the backward reads of $all for a while. first is the position of its first event.
func (l *lateLog) hide(first eventstore.Position, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end, l.until = first.Commit, time.Now().Add(d)
}

// rewrite returns the body that a request has when it reaches the server.
func (l *lateLog) rewrite(command messages.Command, body []byte) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if command != messages.ReadAllEventsBackward || !time.Now().Before(l.until) {
		return body
	}
	var read pb.ReadAllEvents
	err := proto.Unmarshal(body, &read)
	if err != nil {
		l.t.Error(err)
	}
	if read.GetCommitPosition() == -1 || read.GetCommitPosition() > l.end {
		read.CommitPosition, read.PreparePosition = &l.end, &l.end
	}
	body, err = proto.Marshal(&read)
	assert.NoError(l.t, err)
	return body
}

// writeLate appends events that $all shows only after a delay.
func (s *shop) writeLate(srv *eventstoretest.Server, delay time.Duration, stream string, types ...string) {
	before := endOfLog(s.t, s.client)
	s.write(stream, types...)
	page, err := s.client.ReadPage(s.t.Context(), eventstore.AllStreams, before, 2)
	require.NoError(s.t, err)
	log := &lateLog{t: s.t}
	log.hide(page.Events[0].Position, delay)
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command != messages.ReadAllEventsBackward {
			return eventstoretest.Pass
		}
		return eventstoretest.Replace(f.Command, log.rewrite(f.Command, f.Body))
	})
	require.Equal(s.t, before, endOfLog(s.t, s.client))
}

// eachLateWrite runs a test just after a write that only its stream shows. The listener has handled all earlier ones.
func eachLateWrite(t *testing.T, delay time.Duration, test func(t *testing.T, s *shop, stream string)) {
	for name, c := range map[string]struct {
		stream     string
		types      []string
		partitions int
		grpc       string
		want       string
	}{
		"one event":            {stream: "order-1", types: []string{"paid"}, want: "placed paid"},
		"a batch":              {stream: "order-1", types: []string{"paid", "sent"}, want: "placed paid sent"},
		"the last is left out": {stream: "order-1", types: []string{"paid", "$internal"}, want: "placed paid"},
		"a new stream":         {stream: "order-2", types: []string{"placed", "paid"}, want: "placed paid"},
		"partitions":           {stream: "order-1", types: []string{"paid"}, partitions: 3, want: "placed paid"},
		"gRPC":                 {stream: "order-1", types: []string{"paid"}, grpc: "26.1", want: "placed paid"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(string(testenv.GRPC), c.grpc)
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, client *eventstore.Client) {
				s := newShop(t, client)
				s.cfg.Partitions = c.partitions
				s.write("order-1", "placed")
				s.write("other-1", slices.Repeat([]string{"noise"}, 50)...)
				s.build()
				s.writeLate(srv, delay, c.stream, c.types...)
				test(t, s, c.stream)
				time.Sleep(delay)
				s.build()
				require.Equal(t, c.want, s.row(c.stream))
			})
		})
	}
}

func TestARepairDoesNotApplyAnEventThatOnlyItsStreamShows(t *testing.T) {
	eachLateWrite(t, time.Second, func(t *testing.T, s *shop, stream string) { require.NoError(t, s.repair(stream)) })
}

func TestARepairGivesUpOnAnEventThatOnlyItsStreamShows(t *testing.T) {
	eachLateWrite(t, time.Minute, func(t *testing.T, s *shop, stream string) {
		require.ErrorContains(t, s.repair(stream), "@"+stream+" in its stream, but not yet in $all")
	})
}

func TestVerifyDoesNotExpectAnEventThatOnlyItsStreamShows(t *testing.T) {
	eachLateWrite(t, time.Second, func(_ *testing.T, s *shop, _ string) { s.requireDifferent() })
}

func TestWaitForDoesNotConfirmAnEventThatOnlyItsStreamShows(t *testing.T) {
	eachLateWrite(t, time.Second, func(t *testing.T, s *shop, stream string) {
		require.ErrorIs(t, waitBriefly(t, s.instance(), stream, 1), context.DeadlineExceeded)
	})
}

func TestTheCostOfFindingEventsInTheLog(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "") // the read of a stream has no positions
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		s := newShop(t, c)
		var streams []string
		for i := range 10 {
			streams = append(streams, fmt.Sprint("order-", i))
			s.write(streams[i], "placed", "$internal")
		}
		for range 5 {
			s.write("other-1", slices.Repeat([]string{"noise"}, 1000)...)
		}
		s.build()
		received := new(replyBytes)
		s.client = srv.Client(t, eventstore.WithHooks(received))
		for _, err := range s.client.ReadAll(t.Context(), eventstore.Start) {
			require.NoError(t, err)
		}
		wholeLog := received.Swap(0)

		s.requireDifferent()
		require.Less(t, received.Swap(0), wholeLog*11/10, "the list of streams saves the search")
		require.NoError(t, s.repair(streams...))
		require.Less(t, received.Swap(0), wholeLog*11/10, "the streams share one search")

		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadAllEventsBackward {
				writeTypes(t, c, "other-1", "noise")
			}
			return eventstoretest.Pass
		})
		require.NoError(t, s.repair("order-0"))
		require.Less(t, received.Load(), wholeLog/20, "any write ends the search")
	})
}
