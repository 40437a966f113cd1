package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// appendProxy gives the faults of one test to the frames of appends and reads. It counts the frames from 1 over all
// connections.
type appendProxy struct {
	t       *testing.T
	other   *eventstore.Client // connects to the server directly, without faults
	request hook
	reply   hook
	page    hook // a reply to a read

	mu                       sync.Mutex // guards the fields below
	requests, replies, pages int
	serverTimeouts           int // replies with CommitTimeout that the server itself has sent
}

func (x *appendProxy) intercept(f *eventstoretest.Frame) eventstoretest.Fault {
	var count *int
	var decide hook
	switch f.Command {
	case messages.WriteEvents:
		count, decide = &x.requests, x.request
	case messages.WriteEventsCompleted:
		count, decide = &x.replies, x.reply
		x.countServerTimeout(f)
	case messages.ReadStreamEventsForwardCompleted, messages.ReadStreamEventsBackwardCompleted:
		count, decide = &x.pages, x.page
	default:
		return eventstoretest.Pass
	}
	x.mu.Lock()
	*count++
	n := *count
	x.mu.Unlock()
	if decide == nil {
		return eventstoretest.Pass
	}
	return decide(x, n, f)
}

func (x *appendProxy) countServerTimeout(f *eventstoretest.Frame) {
	var m messages.AppendCompleted
	require.NoError(x.t, m.Decode(f.Body))
	if m.Result == messages.CommitTimeout {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.serverTimeouts++
	}
}

// hook returns the fault for the n-th frame of its kind.
type hook func(x *appendProxy, n int, f *eventstoretest.Frame) eventstoretest.Fault

// first gives a fault to the first frame.
func first(fault eventstoretest.Fault) hook { return firstN(1, fault) }

func firstN(last int, fault eventstoretest.Fault) hook {
	return func(_ *appendProxy, n int, _ *eventstoretest.Frame) eventstoretest.Fault {
		if n > last {
			return eventstoretest.Pass
		}
		return fault
	}
}

// runFirst calls f when the first frame arrives, and then gives the fault to that frame.
func runFirst(f func(x *appendProxy), fault eventstoretest.Fault) hook {
	return func(x *appendProxy, n int, _ *eventstoretest.Frame) eventstoretest.Fault {
		if n > 1 {
			return eventstoretest.Pass
		}
		f(x)
		return fault
	}
}

func writeAsOther(x *appendProxy) {
	_, err := x.other.Append(x.t.Context(), ambiguousStream, eventstore.Any, labelled(theirs))
	require.NoError(x.t, err)
}

func deleteAsOther(x *appendProxy) {
	_, err := x.other.Delete(x.t.Context(), ambiguousStream, eventstore.Any)
	require.NoError(x.t, err)
}

func hardDeleteAsOther(x *appendProxy) {
	_, err := x.other.HardDelete(x.t.Context(), ambiguousStream, eventstore.Any)
	require.NoError(x.t, err)
}

// forgetIDs simulates a server that no longer knows the ids of a repeated append, from the event with this index on.
// The embedded server remembers ids for much longer, so the hook gives the events new ids instead.
func forgetIDs(from int) hook {
	return func(x *appendProxy, n int, f *eventstoretest.Frame) eventstoretest.Fault {
		if n == 1 {
			return eventstoretest.Pass
		}
		var m messages.Append
		require.NoError(x.t, m.Decode(f.Body, nil))
		for i := from; i < len(m.Events); i++ {
			m.Events[i].ID = uuid.New()
		}
		return replaceWith(&m)
	}
}

// replyWith replaces the reply of the server to all requests except the first one.
func replyWith(result messages.OperationResult) hook {
	return func(_ *appendProxy, n int, f *eventstoretest.Frame) eventstoretest.Fault {
		if n == 1 {
			return eventstoretest.Pass
		}
		body, err := (&messages.AppendCompleted{Result: result, Message: "no"}).AppendTo(nil)
		if err != nil {
			panic(err) // cannot happen without events
		}
		return eventstoretest.Answer(f.Command+1, body)
	}
}

const ambiguousStream = "ambiguous"

var (
	before = []string{"before 0", "before 1"} // the stream has them unless the test appends with NoStream
	ours   = []string{"ours 0", "ours 1", "ours 2"}
	theirs = []string{"theirs"}
)

// wantedResult is the result that the caller of an append must get, and the events that the stream must then have
// after those in the variable before.
type wantedResult struct {
	errs    []error // the error matches all of them; none means success
	maybe   bool    // what MaybeApplied reports
	events  [][]string
	gone    error // the error of reading the stream, if it was deleted
	elapsed time.Duration
}

func stored(events ...[]string) wantedResult { return wantedResult{events: events} }

func (v wantedResult) after(d time.Duration) wantedResult {
	v.elapsed = d
	return v
}

func unknown(errs []error, events ...[]string) wantedResult {
	return wantedResult{errs: errs, maybe: true, events: events}
}

var refusedForTheirs = wantedResult{errs: []error{eventstore.ErrWrongExpectedVersion}, events: [][]string{theirs}}

type ambiguity struct {
	name                 string
	request, reply, page hook
	opts                 []eventstore.Option
	exact, noStream      wantedResult
	any, exists          wantedResult
	oneBatch             bool // see inOneBatch
}

// forAllVersions sets the result for all expected versions.
func (a ambiguity) forAllVersions(v wantedResult) ambiguity {
	a.exact, a.noStream, a.any, a.exists = v, v, v, v
	return a
}

// byVersion sets one result for the expected versions that name an event number, and another one for Any and
// StreamExists.
func (a ambiguity) byVersion(v, loose wantedResult) ambiguity {
	a.exact, a.noStream, a.any, a.exists = v, v, loose, loose
	return a
}

// inOneBatch is for faults after which the server can get the repeated append while it still stores the first one, in
// the same batch. The server cannot confirm events that are not committed yet, so it replies CommitTimeout after
// serverCommitTimeout. The client then waits for the pause and repeats the append once more. This depends on the load
// of the machine.
func (a ambiguity) inOneBatch() ambiguity {
	a.oneBatch = true
	return a
}

// serverCommitTimeout is the time after which the server replies CommitTimeout.
const serverCommitTimeout = 2 * time.Second

// pause is the time between two attempts, unless the connection was lost for the first time.
const pause = 100 * time.Millisecond

// callTimeout is the timeout of the append.
const callTimeout = 20 * time.Second

func ambiguities() []ambiguity {
	noHeartbeats := []eventstore.Option{eventstore.WithHeartbeat(time.Minute, time.Minute)}
	fastHeartbeats := []eventstore.Option{eventstore.WithHeartbeat(time.Second/2, time.Second/2)}
	tcpHeartbeats := []eventstore.Option{eventstore.WithHeartbeat(2*time.Second, 1500*time.Millisecond)}
	timedOut := replaceWith(&messages.AppendCompleted{Result: messages.CommitTimeout})
	denied := []error{eventstore.ErrAccessDenied}
	busy := []error{eventstore.ErrRetriesExhausted, eventstore.ErrBusy}
	return []ambiguity{
		ambiguity{name: "connection cut before the append is stored", request: first(eventstoretest.Cut)}.forAllVersions(stored(ours)),
		ambiguity{name: "connection cut while the append is stored", request: first(eventstoretest.CutAfter)}.
			forAllVersions(stored(ours)).inOneBatch(),
		ambiguity{name: "request lost", request: first(eventstoretest.Drop)}.forAllVersions(stored(ours).after(7 * time.Second)),
		ambiguity{name: "connection cut after the append is stored", reply: first(eventstoretest.Cut)}.forAllVersions(stored(ours)),
		ambiguity{name: "connection cut after the append is stored, 5 times", reply: firstN(5, eventstoretest.Cut)}.byVersion(stored(ours).after(4*pause), stored(ours)),
		ambiguity{name: "connection cut after the reply", reply: first(eventstoretest.CutAfter)}.forAllVersions(stored(ours)),
		ambiguity{name: "reply sent twice", reply: first(eventstoretest.Duplicate)}.forAllVersions(stored(ours)),
		ambiguity{name: "late reply on the same connection", reply: first(eventstoretest.Delay(8 * time.Second)), opts: noHeartbeats}.
			forAllVersions(stored(ours).after(8 * time.Second)),
		ambiguity{name: "late reply on a connection that the client has closed", reply: first(eventstoretest.Delay(8 * time.Second)), opts: tcpHeartbeats}.
			forAllVersions(stored(ours).after(3500 * time.Millisecond)), // 2 s without any frame, and 1.5 s for the heartbeat
		ambiguity{name: "late request on a connection that the client has closed", request: first(eventstoretest.Delay(2 * time.Second)), opts: fastHeartbeats}.
			forAllVersions(stored(ours).after(time.Second)), // the first copy arrives one second later
		ambiguity{name: "stored, reply is CommitTimeout", reply: first(timedOut)}.forAllVersions(stored(ours).after(pause)),
		ambiguity{name: "stored, every reply is CommitTimeout", reply: firstN(99, timedOut), opts: []eventstore.Option{eventstore.WithMaxAttempts(3)}}.
			byVersion(unknown([]error{eventstore.ErrRetriesExhausted, eventstore.ErrTimeout}, ours).after(2*pause), stored(ours).after(pause)),
		ambiguity{name: "connection cut after each attempt is stored", reply: firstN(99, eventstoretest.Cut), opts: []eventstore.Option{eventstore.WithMaxAttempts(3)}}.
			byVersion(unknown([]error{eventstore.ErrRetriesExhausted, eventstore.ErrConnectionLost}, ours).after(pause), stored(ours)),
		ambiguity{name: "stored, every reply lost", reply: firstN(99, eventstoretest.Drop)}.
			byVersion(unknown([]error{context.DeadlineExceeded}, ours).after(callTimeout), stored(ours).after(7*time.Second)),
		ambiguity{name: "every request lost", request: firstN(99, eventstoretest.Drop)}.
			forAllVersions(unknown([]error{context.DeadlineExceeded}).after(callTimeout)),

		// The server has forgotten the ids of the events. They are still stored once. With Any and StreamExists, the
		// client finds them in the stream.
		ambiguity{name: "server has forgotten all ids", reply: first(eventstoretest.Cut), request: forgetIDs(0)}.
			forAllVersions(stored(ours)),
		ambiguity{name: "server has forgotten all ids but the first", reply: first(eventstoretest.Cut), request: forgetIDs(1)}.forAllVersions(stored(ours)),
		ambiguity{name: "server has forgotten the last id", reply: first(eventstoretest.Cut), request: forgetIDs(2)}.forAllVersions(stored(ours)),
		ambiguity{name: "server has forgotten all ids but the first, first page lost", reply: first(eventstoretest.Cut), request: forgetIDs(1), page: first(eventstoretest.Cut)}.
			forAllVersions(stored(ours).after(pause)),
		ambiguity{name: "server has forgotten all ids but the first, every page lost", reply: first(eventstoretest.Cut), request: forgetIDs(1), page: firstN(99, eventstoretest.Drop)}.
			byVersion(unknown([]error{eventstore.ErrWrongExpectedVersion, context.DeadlineExceeded}, ours).after(callTimeout),
				unknown([]error{eventstore.ErrTimeout, context.DeadlineExceeded}, ours).after(callTimeout)),
		ambiguity{name: "server has forgotten all ids, another client appends after it", reply: runFirst(writeAsOther, eventstoretest.Cut), request: forgetIDs(0)}.
			forAllVersions(stored(ours, theirs)),
		ambiguity{name: "server has forgotten all ids but the first, another client appends after it", reply: runFirst(writeAsOther, eventstoretest.Cut), request: forgetIDs(1)}.
			forAllVersions(stored(ours, theirs)),

		// Another client changes the stream at the same time.
		ambiguity{name: "connection cut before the append is stored, another client appends first", request: runFirst(writeAsOther, eventstoretest.Cut)}.
			byVersion(refusedForTheirs, stored(theirs, ours)),
		ambiguity{name: "not stored, reply is CommitTimeout, another client appends first", request: runFirst(writeAsOther, commitTimeoutReply())}.
			byVersion(refusedForTheirs.after(pause), stored(theirs, ours).after(pause)),
		ambiguity{name: "connection cut after the append is stored, another client appends after it", reply: runFirst(writeAsOther, eventstoretest.Cut)}.
			forAllVersions(stored(ours, theirs)),
		ambiguity{name: "connection cut after the append is stored, another client hard-deletes the stream", reply: runFirst(hardDeleteAsOther, eventstoretest.Cut)}.
			forAllVersions(wantedResult{errs: []error{eventstore.ErrStreamDeleted}, maybe: true, gone: eventstore.ErrStreamDeleted}),
		{
			name: "connection cut after the append is stored, another client deletes the stream", reply: runFirst(deleteAsOther, eventstoretest.Cut),
			exact:    wantedResult{gone: eventstore.ErrStreamNotFound},
			noStream: wantedResult{gone: eventstore.ErrStreamNotFound},
			any:      wantedResult{gone: eventstore.ErrStreamNotFound},
			exists:   wantedResult{errs: []error{eventstore.ErrStreamDeleted}, maybe: true, gone: eventstore.ErrStreamNotFound},
		},
		ambiguity{name: "connection cut after the append is stored, then access denied", reply: first(eventstoretest.Cut), request: replyWith(messages.AccessDenied)}.
			byVersion(unknown(denied, ours), stored(ours)),
		ambiguity{name: "connection cut before the append is stored, then access denied", request: firstThenRest(first(eventstoretest.Cut), replyWith(messages.AccessDenied))}.
			forAllVersions(unknown(denied)),
		ambiguity{name: "connection cut before the append is stored, then WrongExpectedVersion", request: firstThenRest(first(eventstoretest.Cut), replyWith(messages.WrongExpectedVersion))}.
			forAllVersions(unknown([]error{eventstore.ErrWrongExpectedVersion})),
		ambiguity{name: "connection cut before the append is stored, another client appends first, then WrongExpectedVersion", request: firstThenRest(runFirst(writeAsOther, eventstoretest.Cut), replyWith(messages.WrongExpectedVersion))}.
			byVersion(refusedForTheirs, unknown([]error{eventstore.ErrWrongExpectedVersion}, theirs)),
		ambiguity{name: "connection cut after the append is stored, then an unknown result", reply: first(eventstoretest.Cut), request: replyWith(99)}.
			byVersion(unknown([]error{eventstore.ErrProtocol}, ours), stored(ours)),
		ambiguity{name: "server busy", request: firstN(99, eventstoretest.TooBusy()), opts: []eventstore.Option{eventstore.WithMaxAttempts(3)}}.
			forAllVersions(wantedResult{errs: busy}.after(2 * pause)),
		ambiguity{name: "connection cut before the append is stored, then server busy", request: firstThenRest(first(eventstoretest.Cut), firstN(99, eventstoretest.TooBusy())), opts: []eventstore.Option{eventstore.WithMaxAttempts(3)}}.
			byVersion(unknown(busy).after(pause), unknown(busy).after(2*pause)), // the append without events has attempts of its own
	}
}

// firstThenRest uses the hook a for the first frame and b for all later ones.
func firstThenRest(a, b hook) hook {
	return func(x *appendProxy, n int, f *eventstoretest.Frame) eventstoretest.Fault {
		if n == 1 {
			return a(x, n, f)
		}
		return b(x, n, f)
	}
}

func commitTimeoutReply() eventstoretest.Fault {
	body, err := (&messages.AppendCompleted{Result: messages.CommitTimeout}).AppendTo(nil)
	if err != nil {
		panic(err) // cannot happen without events
	}
	return eventstoretest.Answer(messages.WriteEventsCompleted, body)
}

// Faults hit an append, its reply or the server's memory of ids, and in some cases another client changes the stream
// at the same time. The caller must get the result that the server has stored, or an error for which MaybeApplied is
// true. With an exact version or NoStream the events are never stored twice.
func TestAmbiguousAppends(t *testing.T) {
	for _, a := range ambiguities() {
		for _, v := range []struct {
			name     string
			expected eventstore.ExpectedVersion
			events   []string
			want     wantedResult
		}{
			{"exact", 1, before, a.exact},
			{"no stream", eventstore.NoStream, nil, a.noStream},
			{"any", eventstore.Any, before, a.any},
			{"stream exists", eventstore.StreamExists, before, a.exists},
		} {
			for _, async := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/async=%v", a.name, v.name, async), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { a.test(t, async, v.expected, v.events, v.want) })
				})
			}
		}
	}
}

func (a *ambiguity) test(t *testing.T, async bool, expected eventstore.ExpectedVersion, before []string, want wantedResult) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	other, err := eventstore.Connect(ctx, srv.DirectURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	defer func() { require.NoError(t, other.Close()) }()
	if len(before) > 0 {
		_, err = other.Append(ctx, ambiguousStream, eventstore.NoStream, labelled(before))
		require.NoError(t, err)
	}
	c := srv.Client(t, append([]eventstore.Option{
		eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(pause) }),
	}, a.opts...)...)
	x := &appendProxy{t: t, other: other, request: a.request, reply: a.reply, page: a.page}
	time.Sleep(time.Second) // a client that loses a younger connection waits before it connects again
	require.NoError(t, c.Ping(ctx))
	remove := srv.Intercept(x.intercept)

	batch := labelled(ours)
	start := time.Now()
	callCtx, done := context.WithTimeout(ctx, callTimeout)
	var result eventstore.WriteResult
	if async {
		result, err = c.AppendAsync(callCtx, ambiguousStream, expected, batch).Wait(ctx)
	} else {
		result, err = c.Append(callCtx, ambiguousStream, expected, batch)
	}
	done()
	elapsed := time.Since(start)
	remove()
	x.mu.Lock()
	serverTimeouts := x.serverTimeouts
	x.mu.Unlock()
	if a.oneBatch && serverTimeouts == 1 {
		want.elapsed += serverCommitTimeout + pause
	} else {
		require.Zero(t, serverTimeouts, "replies with CommitTimeout from the server")
	}
	require.Equal(t, want.elapsed, elapsed, "duration of the append")

	requireResult(t, want, err)
	events := readLabelsOf(ctx, t, other, want.gone)
	if want.gone == nil {
		require.Equal(t, slices.Concat(before, slices.Concat(want.events...)), events, "events in the stream")
	}
	if err == nil && want.gone == nil {
		require.Equal(t, ours, events[result.First:result.Last+1], "events with the numbers in the result of the append")
	}
	// Replies to the lost attempts must not be taken for replies to later calls.
	require.NoError(t, c.Ping(ctx))
	after, err := c.Append(ctx, "another", eventstore.NoStream, labelled(theirs))
	require.NoError(t, err)
	require.Equal(t, eventstore.ExpectedVersion(0), after.Last)

	// A copy of the request may still arrive. It must not change the stream.
	time.Sleep(5 * time.Second)
	require.Equal(t, events, readLabelsOf(ctx, t, other, want.gone), "events in the stream 5 s later")
	if want.maybe && want.gone == nil && expected >= eventstore.NoStream {
		// As documented for MaybeApplied, the caller can append the same events with the same ids again.
		result, err = c.Append(ctx, ambiguousStream, expected, batch)
		require.NoError(t, err)
		require.Equal(t, expected+1, result.First)
		require.Equal(t, slices.Concat(before, ours), readLabelsOf(ctx, t, other, nil))
	}
}

func requireResult(t *testing.T, want wantedResult, err error) {
	t.Helper()
	if len(want.errs) == 0 {
		require.NoError(t, err)
		return
	}
	for _, is := range want.errs {
		require.ErrorIs(t, err, is)
	}
	require.Equal(t, want.maybe, eventstore.MaybeApplied(err), "MaybeApplied of this error: %v", err)
	require.Equal(t, want.maybe, strings.Contains(err.Error(), "may have been applied"), "text of this error: %v", err)
	var op *eventstore.OpError
	require.ErrorAs(t, err, &op)
	require.Equal(t, ambiguousStream, op.Stream)
}

// readLabelsOf returns the labels of the events in the stream. If gone is not nil, reading must fail with that error.
func readLabelsOf(ctx context.Context, t *testing.T, c *eventstore.Client, gone error) (labels []string) {
	t.Helper()
	for e, err := range c.ReadStream(ctx, ambiguousStream, eventstore.Start) {
		switch {
		case gone != nil:
			require.ErrorIs(t, err, gone)
			return nil
		case errors.Is(err, eventstore.ErrStreamNotFound):
			return nil
		}
		require.NoError(t, err)
		labels = append(labels, label(e, int64(len(labels))))
	}
	return labels
}

// The caller gives up while the request is delayed, on the current connection of the client or on one that it has
// replaced. The server still stores the events when the request arrives.
func TestAppendCanArriveAfterItsDeadline(t *testing.T) {
	for name, heartbeat := range map[string]time.Duration{"same connection": time.Minute, "another connection": time.Second / 2} {
		for _, expected := range []eventstore.ExpectedVersion{eventstore.NoStream, eventstore.Any} {
			t.Run(fmt.Sprintf("%s/%v", name, expected), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					srv := eventstoretest.Run(t, eventstoretest.InMemory())
					c := srv.Client(t, eventstore.WithHeartbeat(heartbeat, heartbeat))
					x := &appendProxy{t: t, request: firstThenRest(first(eventstoretest.Delay(3*time.Second)), firstN(99, eventstoretest.Drop))}
					srv.Intercept(x.intercept)
					ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
					defer cancel()
					_, err := c.Append(ctx, ambiguousStream, expected, labelled(ours))
					require.ErrorIs(t, err, context.DeadlineExceeded)
					require.True(t, eventstore.MaybeApplied(err), "%v", err)
					require.Empty(t, readLabelsOf(t.Context(), t, srv.Client(t), nil))
					time.Sleep(2 * time.Second)
					require.Equal(t, ours, readLabelsOf(t.Context(), t, srv.Client(t), nil))
				})
			})
		}
	}
}

// The expected version is higher than the last event number. If the first attempt was lost, it may still arrive after
// the stream has grown, so MaybeApplied must be true. If nothing was lost, MaybeApplied must be false.
func TestLostAppendWithAHigherVersionIsUnknown(t *testing.T) {
	for _, lost := range []bool{false, true} {
		for _, events := range [][]string{nil, before} {
			t.Run(fmt.Sprintf("lost=%v/stream has %d events", lost, len(events)), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					srv := eventstoretest.Run(t, eventstoretest.InMemory())
					c := srv.Client(t)
					if len(events) > 0 {
						_, err := c.Append(t.Context(), ambiguousStream, eventstore.NoStream, labelled(events))
						require.NoError(t, err)
					}
					x := &appendProxy{t: t}
					if lost {
						x.request = first(eventstoretest.Cut)
					}
					srv.Intercept(x.intercept)
					_, err := c.Append(t.Context(), ambiguousStream, 5, labelled(ours))
					require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
					require.Equal(t, lost, eventstore.MaybeApplied(err), "%v", err)
					require.Equal(t, events, readLabelsOf(t.Context(), t, c, nil))
				})
			})
		}
	}
}
