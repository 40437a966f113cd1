package streamcopy_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/testkit/copytest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

const roundTrip = 20 * time.Millisecond

func dialed(t *testing.T, target string, dial func(context.Context, string, string) (net.Conn, error)) *eventstore.Client {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

func (s side) url(protocol string) string {
	if protocol == "gRPC" {
		return s.Server.GRPCURL()
	}
	return s.Server.URL()
}

// far returns the same server with a client that has latency.
func (s side) far(protocol string) side {
	s.Client = dialed(s.T, s.url(protocol), faultnet.Distance{Inner: s.Server, RoundTrip: roundTrip}.Dial)
	return s
}

// sequence returns the events and deletes in $all, without the events of deleted streams.
func (s side) sequence() (names []string) {
	s.T.Helper()
	var all []*eventstore.Event
	deleted := make(map[string]bool)
	isDelete := func(e *eventstore.Event) bool {
		data := string(e.Data)
		return e.Type == "$streamDeleted" || strings.Contains(data, ":9223372036854775807") || strings.Contains(data, ":2147483647")
	}
	for r, err := range s.ReadAll(s.T.Context(), eventstore.Start, eventstore.RawLinks()) {
		require.NoError(s.T, err)
		if all = append(all, r.Event); isDelete(r.Event) {
			deleted[strings.TrimPrefix(r.Event.Stream, "$$")] = true
		}
	}
	for _, e := range all {
		if isDelete(e) {
			names = append(names, "delete of "+e.Stream)
		} else if e.Type == "added" && !deleted[e.Stream] {
			names = append(names, fmt.Sprint(e.Number, "@", e.Stream))
		}
	}
	return names
}

// atAppend calls f for each append of added events that a client sends over TCP, with its number from 1 on.
func (s side) atAppend(f func(n int64, m *messages.Append) eventstoretest.Fault) (remove func()) {
	var n atomic.Int64
	return s.Server.Intercept(func(frame *eventstoretest.Frame) eventstoretest.Fault {
		var m messages.Append
		if frame.Command != messages.WriteEvents || m.Decode(frame.Body, new(messages.Names)) != nil || len(m.Events) == 0 ||
			m.Events[0].Type != "added" {
			return eventstoretest.Pass
		}
		return f(n.Add(1), &m)
	})
}

func overEachProtocol(t *testing.T, test func(t *testing.T, protocol string)) {
	t.Helper()
	for _, protocol := range []string{"TCP", "gRPC"} {
		t.Run(protocol, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, protocol) }) })
	}
}

func TestAnOrderedCopyNeedsFewRoundTrips(t *testing.T) {
	for _, version := range testenv.ByLane([]string{"26.1"}, []string{"4.1", "26.1"}) {
		t.Run(version, func(t *testing.T) {
			overEachProtocol(t, func(t *testing.T, protocol string) {
				to, from := plainSide(t, version), plainSide(t, "4.1")
				interleave(t, from.Client, 300, 10, 2)
				j := job(to.far(protocol), from.far("TCP"))
				began := time.Now()
				require.Empty(t, run(t, j).Notes)
				require.Less(t, int(time.Since(began)/roundTrip), 60, "for 1,500 events and 150 deletes")
				require.Equal(t, from.sequence(), to.sequence())
			})
		})
	}
}

// mix appends events to a few streams, with runs in one stream, and then to many with deletes.
func (s side) mix(random *rand.Rand) {
	for range 200 {
		name := fmt.Sprint("a-", random.IntN(9))
		s.Add([]string{name, name, name}[:1+random.IntN(3)]...)
	}
	interleave(s.T, s.Client, 40, 3, 3)
}

// Each connection breaks at some byte, and runs are killed while their appends are still on the way.
func TestTheOrderSurvivesKillsAndLostConnections(t *testing.T) {
	for seed := range uint64(testenv.ByLane(1, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			overEachProtocol(t, func(t *testing.T, protocol string) {
				if protocol == "gRPC" {
					testenv.FullLaneOnly(t) // the fast lane has the proxy that ends calls
				}
				random := rand.New(rand.NewPCG(seed, 2))
				to, from := plainSide(t, []string{"23.10", "4.1"}[seed%2]), plainSide(t, "4.1")
				from.mix(random)
				kinds := []faultnet.Kind{faultnet.Cut, faultnet.Reset, faultnet.Swallow, faultnet.Delay}
				fired := 0
				for runs := 0; ; runs++ {
					require.Less(t, runs, 50, "runs must get further")
					fault := kinds[random.IntN(len(kinds))].At(faultnet.Place{Dir: faultnet.ToServer, Byte: 25_000 + random.Int64N(20_000)})
					if fault.Kind == faultnet.Delay {
						fault.Wait = time.Duration(1+random.IntN(1500)) * time.Millisecond
					}
					network := faultnet.New(to.Server, faultnet.Faults(fault))
					ctx, kill := context.WithCancel(t.Context())
					j := job(sideOf(t, dialed(t, to.url(protocol), faultnet.Distance{Inner: network, RoundTrip: roundTrip}.Dial), nil), from)
					if after := time.Duration(random.IntN(1500)) * time.Millisecond; runs < 3 {
						j.OnPlan = func(streamcopy.Report) { time.AfterFunc(after, kill) }
					}
					r, err := runJob(ctx, j)
					killed := ctx.Err() != nil
					kill()
					if fired += network.Fired(); !killed {
						require.NoError(t, err, "%v", r.Errors)
						break
					}
				}
				time.Sleep(time.Minute) // for the last appends of killed runs
				require.Positive(t, fired)
				require.Equal(t, from.sequence(), withoutRepeatedDeletes(to.sequence()))
			})
		})
	}
}

// withoutRepeatedDeletes keeps the first delete of each stream. That of a killed run can arrive after the next run has
// deleted the stream, and the server then stores its marker again.
func withoutRepeatedDeletes(sequence []string) (first []string) {
	for _, name := range sequence {
		if !strings.HasPrefix(name, "delete of ") || !slices.Contains(first, name) {
			first = append(first, name)
		}
	}
	return first
}

func TestTheOrderSurvivesAnOutage(t *testing.T) {
	for _, fault := range []eventstoretest.Fault{eventstoretest.Drop, eventstoretest.NotReady(), eventstoretest.TooBusy()} {
		synctest.Test(t, func(t *testing.T) {
			to, from := plainSide(t, "4.1"), plainSide(t, "4.1")
			from.mix(rand.New(rand.NewPCG(1, 2)))
			var until atomic.Int64
			to.atAppend(func(n int64, _ *messages.Append) eventstoretest.Fault {
				if n == 100 {
					until.Store(time.Now().Add(10 * time.Second).UnixNano())
				}
				if time.Now().UnixNano() < until.Load() {
					return fault
				}
				return eventstoretest.Pass
			})
			run(t, job(to.far("TCP"), from))
			require.Positive(t, until.Load())
			require.Equal(t, from.sequence(), to.sequence())
		})
	}
}

func TestTheOrderSurvivesElections(t *testing.T) {
	for seed := range uint64(testenv.ByLane(1, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			overEachProtocol(t, func(t *testing.T, protocol string) {
				random := rand.New(rand.NewPCG(seed, 3))
				config := server.Config{Dialect: copytest.Dialect(t, []string{"23.10", "21.10"}[seed/2%2])}
				c := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(config))
				target := c.URL()
				if protocol == "gRPC" {
					target = c.GRPCURL()
				}
				slow := faultnet.Distance{Inner: c, RoundTrip: roundTrip, BytesPerSecond: 1 << 20}
				to, from := sideOf(t, dialed(t, target, slow.Dial), nil), plainSide(t, "4.1")
				interleave(t, from.Client, 100, 20, 7)
				j, done := job(to, from), make(chan error, 1)
				j.Progress = new(streamcopy.Progress)
				go func() {
					r, err := runJob(t.Context(), j)
					done <- errors.Join(append(r.Errors, err)...)
				}()
				for at := 400 + random.Int64N(800); len(done) == 0; time.Sleep(time.Millisecond) {
					if s := j.Progress.Step(); s != nil && s.Name == "copying" && s.Done.Load() > at {
						break
					}
				}
				require.Empty(t, done, "the leader must fail during the copy")
				if seed%2 == 0 {
					c.Kill(c.Leader())
				} else {
					c.Partition(c.Leader())
				}
				require.NoError(t, <-done)
				require.Equal(t, from.sequence(), to.sequence())
			})
		})
	}
}

func TestAppendsThatALeaderConfirmsAndLosesAreSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "23.10"), plainSide(t, "4.1")
		interleave(t, from.Client, 30, 3, 0)
		confirmed, err := (&messages.AppendCompleted{}).AppendTo(nil)
		require.NoError(t, err)
		to.atAppend(func(n int64, _ *messages.Append) eventstoretest.Fault {
			switch {
			case n > 20 && n <= 50:
				return eventstoretest.Answer(messages.WriteEventsCompleted, confirmed)
			case n > 50 && n <= 90:
				return eventstoretest.NotReady()
			}
			return eventstoretest.Pass
		})
		run(t, job(to.far("TCP"), from))
		require.Equal(t, from.sequence(), to.sequence())
	})
}

// The appends in flight are in several calls. Those behind a call that a proxy ends must not be stored.
func TestTheOrderSurvivesAProxyThatEndsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		s, err := server.Start(server.Config{Listen: network.Listen})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		u, err := url.Parse(s.HTTPURL())
		require.NoError(t, err)
		proxy := grpcproxy.Start(t, network.Dial, u.Host, grpcproxy.Strict)
		to, from := sideOf(t, dialed(t, "kurrentdb://admin:changeit@"+u.Host+"?tls=false", proxy.Dial), nil), plainSide(t, "4.1")
		for i := range 60 {
			from.Must(from.AppendOne(t.Context(), fmt.Sprint("a-", i), eventstore.Any, eventstore.EventData{Type: "added", Data: make([]byte, 50_000)}))
		}
		var calls atomic.Int64
		j := job(to, from)
		j.OnPlan = func(streamcopy.Report) {
			proxy.OnCall(func(c *grpcproxy.Call) {
				if c.Method == "Streams/BatchAppend" && calls.Add(1)%3 == 0 {
					c.Silence()
					time.AfterFunc(time.Second, func() { c.End(502) })
				}
			})
		}
		run(t, j)
		require.Greater(t, calls.Load(), int64(6))
		require.Equal(t, from.sequence(), to.sequence())
	})
}

// numbered appends one event to each of the streams a-0 to a-39.
func (s side) numbered() {
	for i := range 40 {
		s.Add(fmt.Sprint("a-", i))
	}
}

func TestAnAppendThatIsOvertakenStopsTheCopy(t *testing.T) {
	for _, fault := range []eventstoretest.Fault{eventstoretest.Drop, eventstoretest.TooBusy()} {
		synctest.Test(t, func(t *testing.T) {
			to, from := plainSide(t, "23.10"), plainSide(t, "4.1")
			from.numbered()
			to.atAppend(func(n int64, _ *messages.Append) eventstoretest.Fault {
				if n == 21 {
					return fault
				}
				return eventstoretest.Pass
			})
			to = to.far("TCP")
			requireOutOfOrder(t, job(to, from), streamcopy.ErrIncomplete, `the target stored "0@a-21" before "0@a-20"`)
			requireOutOfOrder(t, job(to, from), streamcopy.ErrRefused, `the target has "0@a-21" before "0@a-20"`)

			from.Add("a-1")
			j := job(to, from)
			j.AcceptOrder = true
			require.Contains(t, run(t, j).Notes[0], `a different order than the source ("a-21")`)
			require.ElementsMatch(t, from.sequence(), to.sequence())
		})
	}
}

func TestARefusedAppendNamesTheEventsThatHaveOvertakenIt(t *testing.T) {
	for _, inUse := range []bool{false, true} {
		overEachProtocol(t, func(t *testing.T, protocol string) {
			to, from := plainSide(t, "23.10"), plainSide(t, "4.1")
			from.numbered()
			j := job(to.far(protocol), from)
			j.InUse = inUse
			j.OnPlan = func(streamcopy.Report) { to.Must(to.HardDelete(t.Context(), "a-20", eventstore.Any)) }
			if !inUse {
				requireOutOfOrder(t, j, streamcopy.ErrIncomplete,
					`the target rejected "0@a-20" but stored 19 events that come after it, from "0@a-21" to "0@a-39"`)
				return
			}
			r, err := runJob(t.Context(), j)
			require.ErrorIs(t, err, streamcopy.ErrIncomplete)
			require.Len(t, r.Errors, 1)
			require.ErrorIs(t, r.Errors[0], eventstore.ErrStreamDeleted)
			require.Equal(t, slices.Delete(from.sequence(), 20, 21), to.sequence()[1:], "the other streams are copied")
		})
	}
}

// From 20.6 on, a server changes the order of the appends of ordinary users over TCP. Older servers do so for all users.
func TestAServerThatChangesTheOrderGetsOneAppendAtATime(t *testing.T) {
	for _, looksOld := range []bool{false, true} {
		overEachProtocol(t, func(t *testing.T, protocol string) {
			dialect := copytest.Dialect(t, "23.10")
			dialect.Filtered = !looksOld
			s := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
			to, from := sideOf(t, s.Client(t), s), plainSide(t, "4.1")
			require.NoError(t, s.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "app", FullName: "App", Password: "secret"}))
			interleave(t, from.Client, 20, 3, 0)
			j := job(to, from)
			j.To = streamcopy.Server{Client: to.far(protocol).Client, Calls: eventstore.As("app", "secret")}
			notes := strings.Join(run(t, j).Notes, "\n")
			require.Equal(t, protocol == "TCP", strings.Contains(notes, "can reorder pipelined appends"), notes)
			require.Equal(t, from.sequence(), to.sequence())
		})
	}
}

func TestDeletesKeepTheirPlaceAndTheirMetadata(t *testing.T) {
	for _, version := range []string{"3.9.3", "3.9.4", "4.1", "22.10"} {
		t.Run(version, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				to, from := plainSide(t, version), plainSide(t, "23.10")
				var names []string
				for i := range 30 {
					name := fmt.Sprint("gone-", i)
					from.Add("a-1", name, name)
					switch names = append(names, name); i % 3 {
					case 0:
						from.PutMetadata(name, `{ "$tb":9223372036854775807, "owner": "Jörg" }`)
					case 1:
						from.Must(from.Delete(t.Context(), name, eventstore.Any))
					default:
						from.Must(from.HardDelete(t.Context(), name, eventstore.Any))
					}
				}
				run(t, job(to, from))
				require.Equal(t, from.sequence(), to.sequence())
				for _, name := range names {
					require.Equal(t, from.Shown(name), to.Shown(name), name)
				}
				if !strings.HasPrefix(version, "3.") {
					last, err := to.LastEvent(t.Context(), "$$gone-3")
					require.NoError(t, err)
					require.Equal(t, `{ "$tb":9223372036854775807, "owner": "Jörg" }`, string(last.Event.Data)) //nolint:testifylint // byte for byte
				}
				require.Zero(t, run(t, job(to, from)).Events)
				require.Equal(t, from.sequence(), to.sequence(), "a repeated run deletes nothing")
			})
		})
	}
}

func TestLongRunsAndLargeEventsGoAlone(t *testing.T) {
	overEachProtocol(t, func(t *testing.T, protocol string) {
		to, from := plainSide(t, "23.10"), plainSide(t, "4.1")
		long := make([]eventstore.EventData, 1000)
		for i := range long {
			long[i].Type = "added"
		}
		from.Add("a-1", "a-2", "a-2")
		from.Must(from.Append(t.Context(), "a-1", eventstore.Any, long))
		from.Add("a-2", "a-3")
		from.Must(from.AppendOne(t.Context(), "a-1", eventstore.Any, eventstore.EventData{Type: "added", Data: make([]byte, 900_000)}))
		from.Add("a-2", "a-3")
		var appends atomic.Int64
		to.atAppend(func(n int64, _ *messages.Append) eventstoretest.Fault {
			appends.Store(n)
			return eventstoretest.Pass
		})
		run(t, job(to.far(protocol), from))
		require.Equal(t, from.sequence(), to.sequence())
		if protocol == "TCP" { // Intercept does not see gRPC
			require.EqualValues(t, 9, appends.Load())
		}
	})
}

func TestAClusterThatCanCutAppendsGetsSingleEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "21.10"), plainSide(t, "4.1")
		to.Client = to.Server.Client(t, eventstore.WithBatches(false))
		from.Must(from.Append(t.Context(), "a-1", eventstore.Any, slices.Repeat([]eventstore.EventData{{Type: "added"}}, 300)))
		from.Add("a-2")
		var appends atomic.Int64
		to.atAppend(func(n int64, _ *messages.Append) eventstoretest.Fault {
			appends.Store(n)
			return eventstoretest.Pass
		})
		run(t, job(to, from))
		require.EqualValues(t, 301, appends.Load())
	})
}
