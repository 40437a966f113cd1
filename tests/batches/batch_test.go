package batches_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// recorder is a server that records the appends that it receives, and a client of it.
type recorder struct {
	*eventstoretest.Server
	t *testing.T
	c *eventstore.Client

	mu       sync.Mutex
	requests []string // the data of the events of each request, such as "b c"
	largest  int      // body of a request
	faults   map[int]eventstoretest.Fault
}

// record runs a test in virtual time.
func record(t *testing.T, dialect server.Dialect, test func(t *testing.T, r *recorder), opts ...eventstore.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
		r := &recorder{Server: srv, t: t, c: srv.Client(t, opts...), faults: make(map[int]eventstoretest.Fault)}
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var m messages.Append
			if f.Command != messages.WriteEvents || m.Decode(f.Body, nil) != nil || isProof(&m) {
				return eventstoretest.Pass
			}
			var data []string
			for _, e := range m.Events {
				data = append(data, fmt.Sprintf("%.8s", e.Data))
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.requests, r.largest = append(r.requests, strings.Join(data, " ")), max(r.largest, len(f.Body))
			return r.faults[len(r.requests)]
		})
		test(t, r)
	})
}

// isProof reports whether the client has made an append of its own, to prove that an earlier one is not stored.
func isProof(m *messages.Append) bool {
	return len(m.Events) == 0 && m.Expected == int64(eventstore.StreamExists)
}

// fail sets what happens to request number n. The first one is 1.
func (r *recorder) fail(n int, f eventstoretest.Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.faults[n] = f
}

func (r *recorder) received() []string {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.requests)
}

// words returns an event for each word.
func words(text string) (events []eventstore.EventData) {
	for word := range strings.FieldsSeq(text) {
		events = append(events, eventstore.EventData{Type: "word", Data: []byte(word)})
	}
	return events
}

func many(n int) []eventstore.EventData { return slices.Repeat(words("x"), n) }

func large(size int) []eventstore.EventData { return words(strings.Repeat("x", size)) }

// wordWithID returns an event whose id follows from the word.
func wordWithID(word string) []eventstore.EventData {
	return []eventstore.EventData{{ID: uuid.NewSHA1(uuid.Nil, []byte(word)), Type: "word", Data: []byte(word)}}
}

// start starts an append to the stream "s".
func (r *recorder) start(expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) *eventstore.PendingWrite {
	return r.c.AppendAsync(r.t.Context(), "s", expected, events, opts...)
}

// occupy appends the word "a". The reply comes when the test waits, so that the next appends gather.
func (r *recorder) occupy() {
	r.fail(len(r.received())+1, eventstoretest.Delay(time.Microsecond))
	r.start(eventstore.Any, words("a"))
}

func (r *recorder) succeeds(p *eventstore.PendingWrite, first eventstore.ExpectedVersion) eventstore.WriteResult {
	r.t.Helper()
	result, err := p.Wait(r.t.Context())
	require.NoError(r.t, err)
	require.Equal(r.t, first, result.First)
	return result
}

func (r *recorder) fails(p *eventstore.PendingWrite, want error, maybeApplied bool) error {
	r.t.Helper()
	_, err := p.Wait(r.t.Context())
	require.ErrorIs(r.t, err, want)
	require.Equal(r.t, maybeApplied, eventstore.MaybeApplied(err), "%v", err)
	return err
}

// stored returns the words of the stream "s".
func (r *recorder) stored() string {
	r.t.Helper()
	var data []string
	for e, err := range r.c.ReadStream(r.t.Context(), "s", eventstore.Start) {
		require.NoError(r.t, err)
		data = append(data, string(e.Event.Data))
	}
	return strings.Join(data, " ")
}

func TestPendingAppendsShareARequest(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		begun := time.Now()
		r.occupy()
		two, one := r.start(eventstore.Any, words("b c")), r.start(eventstore.Any, words("d"))
		require.Equal(t, []string{"a"}, r.received())
		require.EqualValues(t, 3, r.c.Stats().InFlight)
		first, second := r.succeeds(two, 1), r.succeeds(one, 3)
		require.EqualValues(t, 2, first.Last)
		require.EqualValues(t, 3, second.Last)
		require.Positive(t, first.Position.Commit)
		require.Equal(t, first.Position, second.Position)
		require.Equal(t, []string{"a", "b c d"}, r.received())
		require.Equal(t, time.Microsecond, time.Since(begun), "no append has waited for a timer")
	})
}

func TestWhichAppendsShareARequest(t *testing.T) {
	const anyVersion, exists = eventstore.Any, eventstore.StreamExists
	for name, test := range map[string]struct {
		first, second eventstore.ExpectedVersion
		events        []eventstore.EventData
		opts          []eventstore.CallOption
		want          []string
	}{
		"versions that follow":  {0, 1, words("c"), nil, []string{"b c"}},
		"the same version":      {0, 0, words("c"), nil, []string{"b", "c"}},
		"a version after Any":   {anyVersion, 7, words("c"), nil, []string{"b", "c"}},
		"StreamExists":          {exists, exists, words("c"), nil, []string{"b c"}},
		"own id with a version": {0, 1, wordWithID("c"), nil, []string{"b c"}},
		"own id with Any":       {anyVersion, anyVersion, wordWithID("c"), nil, []string{"b", "c"}},
		"own id, StreamExists":  {exists, exists, wordWithID("c"), nil, []string{"b", "c"}},
		"no events":             {0, 1, nil, nil, []string{"b", ""}},
		"another login":         {0, 1, words("c"), []eventstore.CallOption{eventstore.As("ops", "changeit")}, []string{"b", "c"}},
		"another RequireLeader": {0, 1, words("c"), []eventstore.CallOption{eventstore.RequireLeader(false)}, []string{"b", "c"}},
	} {
		t.Run(name, func(t *testing.T) {
			record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
				r.occupy()
				first := r.start(test.first, words("b"))
				r.start(test.second, test.events, test.opts...)
				r.succeeds(first, 1)
				require.Equal(t, test.want, r.received()[1:])
			})
		})
	}
}

func TestABatchHasAtMost256KiB(t *testing.T) {
	for _, events := range [][]eventstore.EventData{large(10_000), many(100), large(128 << 10)} {
		record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
			r.occupy()
			for range 99 {
				r.start(eventstore.Any, events)
			}
			r.succeeds(r.start(eventstore.Any, events), eventstore.ExpectedVersion(1+99*len(events)))
			require.Greater(t, len(r.received()), 2)
			require.Greater(t, r.largest, 128<<10)
			require.Less(t, r.largest, 256<<10)
		})
	}
}

// Appends with Any and ids of the caller do not wait for each other. The server recognizes one that is repeated.
func TestAppendsWithOwnIDsAreSentOneByOne(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		r.succeeds(r.start(eventstore.Any, wordWithID("a")), 0)
		r.fail(2, eventstoretest.Drop)
		r.start(eventstore.Any, wordWithID("b"))
		r.start(eventstore.Any, wordWithID("c"))
		r.succeeds(r.start(eventstore.Any, wordWithID("a")), 0)
		require.Equal(t, []string{"a", "b", "c", "a"}, r.received())
		r.succeeds(r.start(eventstore.Any, words("d")), 3)
	})
}

// Events whose ids the library has made share requests. A repeat goes alone, so that the server recognizes it.
func TestEventsWithNewIDsShareARequest(t *testing.T) {
	registry := typed.NewRegistry[int](typed.JSON[int]("number"))
	for _, event := range []func(n int) eventstore.EventData{
		func(n int) eventstore.EventData { return eventstore.JSONEvent("number", n).WithMetadata("m") },
		func(n int) eventstore.EventData { return registry.Encode(n)[0] },
	} {
		record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
			start := func(e eventstore.EventData) *eventstore.PendingWrite {
				return r.start(eventstore.Any, []eventstore.EventData{e})
			}
			again, own := event(2), event(5)
			own.ID = uuid.New()
			r.occupy()
			r.fail(2, eventstoretest.TooBusy())
			start(event(1))
			start(again)
			start(event(3))
			repeat := start(again)
			start(event(4))
			start(own)
			r.succeeds(start(event(6)), 6)
			r.succeeds(repeat, 2)
			require.Equal(t, []string{"a", "1 2 3", "1 2 3", "2", "4", "5", "6"}, r.received())
			require.Equal(t, "a 1 2 3 4 5 6", r.stored())
		})
	}
}

// A password change fails no call. The password changes twice while appends are pending and a stream is read.
func TestPendingCallsOutliveAPassword(t *testing.T) {
	for _, batches := range []bool{false, true} {
		record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
			var accepted atomic.Value
			accepted.Store("changeit")
			r.c = r.distantClient(0, eventstore.WithBatches(batches), eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
				password, _ := accepted.Load().(string)
				return "ops", password, nil
			}))
			root, err := admin.New(strings.Replace(r.HTTPURL(), "//", "//admin:changeit@", 1), eventstore.WithDialer(r.Dial))
			require.NoError(t, err)
			change := func(n int) {
				require.NoError(t, root.ResetPassword(t.Context(), "ops", fmt.Sprint("password", n)))
				accepted.Store(fmt.Sprint("password", n))
			}
			var pending []*eventstore.PendingWrite
			for n := range 12 {
				expected := eventstore.Any
				if n >= 6 {
					expected = eventstore.ExpectedVersion(n - 1)
				}
				pending = append(pending, r.start(expected, words("x")))
			}
			for n, p := range pending {
				if n%3 == 0 {
					change(n)
				}
				r.succeeds(p, eventstore.ExpectedVersion(n))
			}
			read := 0
			for _, err := range r.c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(2)) {
				require.NoError(t, err)
				if read++; read%3 == 0 {
					change(100 + read)
				}
			}
			require.Equal(t, 12, read)
		})
	}
}

func TestARejectionReachesOnlyItsAppend(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, r *recorder){
		"a wrong version": func(t *testing.T, r *recorder) {
			r.succeeds(r.start(eventstore.Any, words("x")), 0)
			r.occupy()
			b, c, d := r.start(0, words("b")), r.start(1, words("c")), r.start(2, words("d"))
			require.ErrorContains(t, r.fails(b, eventstore.ErrWrongExpectedVersion, false), "expected 0")
			r.succeeds(c, 2)
			r.succeeds(d, 3)
		},
		"a repeated append": func(t *testing.T, r *recorder) {
			r.succeeds(r.start(eventstore.Any, slices.Concat(words("x"), wordWithID("b"))), 0)
			r.fail(2, eventstoretest.Delay(time.Microsecond))
			r.start(eventstore.Any, nil)
			b, c := r.start(0, wordWithID("b")), r.start(1, wordWithID("c"))
			r.succeeds(b, 1)
			r.succeeds(c, 2)
			require.Equal(t, []string{"x b", "", "b c", "b", "c"}, r.received())
		},
		"a bad request": func(t *testing.T, r *recorder) {
			r.occupy()
			for _, n := range []int{2, 4} {
				r.fail(n, eventstoretest.Answer(messages.BadRequest, []byte("not c")))
			}
			b, c, d := r.start(eventstore.Any, words("b")), r.start(eventstore.Any, words("c")), r.start(eventstore.Any, words("d"))
			r.succeeds(b, 1)
			r.succeeds(d, 2)
			_, err := c.Wait(t.Context())
			require.ErrorContains(t, err, "not c")
			require.NotContains(t, err.Error(), "attempts")
		},
		"a soft-deleted stream": func(t *testing.T, r *recorder) {
			r.succeeds(r.start(eventstore.Any, words("x y")), 0)
			_, err := r.c.Delete(t.Context(), "s", eventstore.Any)
			require.NoError(t, err)
			r.fail(2, eventstoretest.Delay(time.Microsecond))
			r.start(7, words("a"))
			b, c := r.start(eventstore.NoStream, words("b")), r.start(0, words("c"))
			r.succeeds(b, 2)
			require.ErrorContains(t, r.fails(c, eventstore.ErrWrongExpectedVersion, false), "expected 0")
		},
	} {
		for _, dialect := range []server.Dialect{server.Dialect394(), server.Dialect41(), server.Dialect2310()} {
			t.Run(name, func(t *testing.T) { record(t, dialect, test, eventstore.WithMaxAttempts(1)) })
		}
	}
}

// One reply shows that all versions are wrong. The client does not try each of them.
func TestABatchWithWrongVersionsIsSentOnce(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		r.occupy()
		for i, p := range []*eventstore.PendingWrite{r.start(5, words("b")), r.start(6, words("c")), r.start(7, words("d"))} {
			require.ErrorContains(t, r.fails(p, eventstore.ErrWrongExpectedVersion, false), fmt.Sprint("expected ", 5+i))
		}
		require.Equal(t, []string{"a", "b c d"}, r.received())
	})
}

// The context of the append "c" ends, and its caller changes the data. The event is stored only if MaybeApplied is
// true.
func TestAContextEndsInABatch(t *testing.T) {
	for name, test := range map[string]struct {
		request      int
		fault        eventstoretest.Fault
		maybeApplied bool
		requests     []string
	}{
		"before it is sent":         {1, eventstoretest.Delay(time.Second), false, []string{"a", "b d"}},
		"while it has no reply":     {2, eventstoretest.Drop, true, []string{"a", "b c d", "b c d"}},
		"after the server was busy": {2, eventstoretest.TooBusy(), false, []string{"a", "b c d", "b d"}},
	} {
		t.Run(name, func(t *testing.T) {
			record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
				r.fail(1, eventstoretest.Delay(time.Microsecond))
				r.fail(test.request, test.fault)
				begun := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Microsecond)
				defer cancel()
				r.start(eventstore.Any, words("a"))
				b, events := r.start(eventstore.Any, words("b")), words("c")
				c := r.c.AppendAsync(ctx, "s", eventstore.Any, events)
				r.start(eventstore.Any, words("d"))
				_ = r.fails(c, context.DeadlineExceeded, test.maybeApplied)
				require.Equal(t, 100*time.Microsecond, time.Since(begun))
				events[0].Data[0] = '!'
				r.succeeds(b, 1)
				require.Equal(t, test.requests, r.received())
				require.Equal(t, "a "+test.requests[len(test.requests)-1], r.stored())
			})
		})
	}
}

// Both callers of a batch leave. If the repeat of the second event overtook the batch, the event would be stored twice.
func TestARepeatStaysBehindABatchWithoutCallers(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r.occupy()
		r.fail(2, eventstoretest.Drop)
		event := []eventstore.EventData{words("c")[0].WithNewID()}
		for _, p := range []*eventstore.PendingWrite{r.c.AppendAsync(ctx, "s", eventstore.Any, words("b")), r.c.AppendAsync(ctx, "s", eventstore.Any, event)} {
			_ = r.fails(p, context.DeadlineExceeded, true)
		}
		repeat := r.start(eventstore.Any, event)
		time.Sleep(time.Second)
		require.Equal(t, []string{"a", "b c"}, r.received())
		r.succeeds(repeat, 1)
		require.Equal(t, []string{"a", "b c", "c"}, r.received(), "the batch is not sent again after its timeout")
	})
}

// Without a connection, each append counts as queued. It ends with its context, also when Wait is not called.
func TestGatheredAppendsWithoutAConnection(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r.occupy()
		r.fail(2, eventstoretest.Drop)
		for _, word := range []string{"b", "c"} {
			r.c.AppendAsync(ctx, "s", eventstore.Any, words(word))
		}
		time.Sleep(time.Second)
		r.Refuse()
		r.Cut()
		synctest.Wait()
		d := r.c.AppendAsync(ctx, "s", eventstore.Any, words("d"))
		require.EqualValues(t, 3, r.c.Stats().Queued)
		_ = r.fails(r.start(eventstore.Any, words("e")), eventstore.ErrQueueFull, false)
		require.ErrorIs(t, r.c.Ping(ctx), eventstore.ErrQueueFull)
		cancel()
		time.Sleep(time.Minute)
		require.Zero(t, r.c.Stats().InFlight)
		require.Zero(t, r.c.Stats().Queued)
		_ = r.fails(d, context.Canceled, false)
		r.Accept()
		r.succeeds(r.start(eventstore.Any, words("f")), 1)
	}, eventstore.WithQueue(3))
}

func TestCloseEndsGatheredAppends(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		r.occupy()
		r.fail(2, eventstoretest.Drop)
		pending := []*eventstore.PendingWrite{r.start(eventstore.Any, words("b")), r.start(eventstore.Any, words("c"))}
		time.Sleep(time.Second)
		for range 200 {
			pending = append(pending, r.start(7, words("d")))
		}
		require.NoError(t, r.c.Close())
		require.Zero(t, r.c.Stats().InFlight)
		for i, p := range pending {
			_ = r.fails(p, eventstore.ErrClosed, i < 2)
		}
	})
}

type callCounter struct{ retries, attempts, sent atomic.Int64 }

func (c *callCounter) OnRetry(eventstore.RetryInfo) { c.retries.Add(1) }

func (c *callCounter) OnCallEnd(info eventstore.CallEndInfo) {
	c.attempts.Add(int64(info.Attempts))
	c.sent.Add(int64(info.Sent))
}

func TestHooksAndAttemptsCountAppends(t *testing.T) {
	var counter callCounter
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		r.occupy()
		r.fail(2, eventstoretest.TooBusy())
		r.fail(3, eventstoretest.TooBusy())
		for _, p := range []*eventstore.PendingWrite{r.start(0, words("b")), r.start(1, words("c")), r.start(2, words("d"))} {
			require.ErrorContains(t, r.fails(p, eventstore.ErrRetriesExhausted, false), "2 attempts")
		}
		require.Equal(t, []string{"a", "b c d", "b c d"}, r.received())
		require.EqualValues(t, 3, counter.retries.Load())
		require.EqualValues(t, 3*2, counter.attempts.Load())
		require.EqualValues(t, 3*len("word"+"b"), counter.sent.Load())
	}, eventstore.WithHooks(&counter), eventstore.WithMaxAttempts(2))
}

// Each call is made while appends are pending. When its request arrives, the server must have received them.
func TestCallsStayBehindAppends(t *testing.T) {
	errOf := func(_ eventstore.WriteResult, err error) error { return err }
	for name, call := range map[string]func(ctx context.Context, c *eventstore.Client, tx *eventstore.Transaction) error{
		"delete": func(ctx context.Context, c *eventstore.Client, _ *eventstore.Transaction) error {
			return errOf(c.Delete(ctx, "s", 2))
		},
		"metadata": func(ctx context.Context, c *eventstore.Client, _ *eventstore.Transaction) error {
			return errOf(c.SetMetadata(ctx, "s", eventstore.Any, eventstore.StreamMetadata{MaxCount: 1}))
		},
		"undelete": func(ctx context.Context, c *eventstore.Client, _ *eventstore.Transaction) error {
			return c.Undelete(ctx, "s")
		},
		"settings": func(ctx context.Context, c *eventstore.Client, _ *eventstore.Transaction) error {
			return c.SetSystemSettings(ctx, eventstore.SystemSettings{})
		},
		"commit": func(ctx context.Context, _ *eventstore.Client, tx *eventstore.Transaction) error {
			return errOf(tx.Commit(ctx))
		},
		"continued commit": func(ctx context.Context, c *eventstore.Client, tx *eventstore.Transaction) error {
			return errOf(c.ContinueTransaction(tx.ID()).Commit(ctx))
		},
		"ping": func(ctx context.Context, c *eventstore.Client, _ *eventstore.Transaction) error { return c.Ping(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			record(t, server.Dialect2310(), func(t *testing.T, r *recorder) {
				var tx *eventstore.Transaction
				var err error
				if strings.HasSuffix(name, "commit") {
					tx, err = r.c.StartTransaction(t.Context(), "s", 2)
					require.NoError(t, err)
					require.NoError(t, tx.Write(t.Context(), words("x")))
				}
				r.fail(1, eventstoretest.TooBusy())
				for _, word := range []string{"a", "b", "c"} {
					r.start(eventstore.Any, words(word))
				}
				short, cancel := context.WithTimeout(t.Context(), time.Microsecond)
				defer cancel()
				err = call(short, r.c, tx)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorIs(t, err, eventstore.ErrBusy, "the error says why the call has waited")
				require.False(t, eventstore.MaybeApplied(err))
				require.NoError(t, call(t.Context(), r.c, tx))
				require.Equal(t, []string{"a", "a", "b c"}, r.received()[:3])
			})
		})
	}
}

// A single append makes another attempt. A delete of its stream waits for it, and a delete of another stream does not.
func TestADeleteWaitsOnlyForItsStream(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		r.fail(1, eventstoretest.Drop)
		r.start(eventstore.NoStream, words("a"))
		_, err := r.c.Delete(t.Context(), "another", eventstore.Any)
		require.NoError(t, err)
		require.Len(t, r.received(), 1)
		_, err = r.c.Delete(t.Context(), "s", 0)
		require.NoError(t, err)
	})
}

// Authenticate and the Close of a consumer use the command Ping, but have nothing to do with appends.
func TestOnlyPingWaitsForAppends(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		require.NoError(t, persistent.Create(t.Context(), r.c, "s", "g", persistent.DefaultSettings()))
		group, err := persistent.Join(t.Context(), r.c, persistent.Config{Stream: "s", Group: "g"})
		require.NoError(t, err)
		r.fail(2, eventstoretest.Drop)
		r.start(eventstore.Any, words("a"))
		r.start(0, words("b"))
		r.start(eventstore.Any, words("c"))
		m, err := group.Recv(t.Context())
		require.NoError(t, err)
		require.NoError(t, group.Ack(t.Context(), m))
		require.NoError(t, group.Close())
		require.NoError(t, r.c.Authenticate(t.Context()))
		require.Equal(t, []string{"a", "b"}, r.received())
	})
}

// Each second append waits for the first one of its own stream, and no first append waits.
func TestManyStreamsHaveTheirOwnQueues(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		const streams = 100
		c := r.distantClient(0)
		var pending []*eventstore.PendingWrite
		for n := range 2 * streams {
			pending = append(pending, c.AppendAsync(t.Context(), fmt.Sprint("s-", n%streams), eventstore.Any, words(fmt.Sprint(n/streams))))
		}
		time.Sleep(distantRoundTrip * 3 / 2)
		require.Equal(t, slices.Repeat([]string{"0"}, streams), r.received())
		for n, p := range pending {
			r.succeeds(p, eventstore.ExpectedVersion(n/streams))
		}
	})
}
