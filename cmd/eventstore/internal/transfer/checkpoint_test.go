package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// storeCheckpoint stores the checkpoint of a group as a server does.
func (s side) storeCheckpoint(stream, name string, at eventstore.Checkpoint) {
	s.T.Helper()
	s.storeCheckpointText(stream, name, strings.TrimPrefix(at.String(), "after "))
}

func (s side) storeCheckpointText(stream, name, text string) {
	s.T.Helper()
	s.Must(s.AppendOne(s.T.Context(), groupconfig.CheckpointStream(stream, name), eventstore.Any, eventstore.JSONEvent(groupconfig.CheckpointType, text)))
}

// group returns a stored group, or nil.
func (s side) group(stream, name string) *groupconfig.Group {
	s.T.Helper()
	g, err := groupconfig.Find(s.T.Context(), s.Client, stream, name)
	require.NoError(s.T, err)
	return g
}

// checkpoints returns the checkpoint after each event of a stream.
func (s side) checkpoints(stream string, from eventstore.Checkpoint) (all []eventstore.Checkpoint) {
	s.T.Helper()
	synctest.Wait()
	for e, err := range s.ReadStream(s.T.Context(), stream, from, eventstore.RawLinks()) {
		require.NoError(s.T, err)
		all = append(all, e.Checkpoint())
	}
	return all
}

// following runs a job that follows the source. After each round it calls f, until that returns false.
func following(t *testing.T, j transfer.Job, f func(round int) bool) streamcopy.Report {
	t.Helper()
	stop, round := make(chan struct{}), 0
	j.Stop, j.OnRound = stop, func(bool) {
		if round++; !f(round) {
			close(stop)
		}
	}
	return run(t, j)
}

// The source changes at random, and its groups get checkpoints anywhere, also earlier ones than before. Each copy of a group
// Must deliver what the original would, and after an ordered copy nothing else.
func TestGroupsContinueAtRandomCheckpoints(t *testing.T) {
	for seed := range uint64(testenv.ByLane(4, 40)) {
		unordered, file := seed%2 == 1, seed%4 >= 2
		t.Run(fmt.Sprintf("seed %d unordered %v file %v", seed, unordered, file), func(t *testing.T) {
			withTwo(t, func(t *testing.T, to, from side) {
				from = from.overGRPC()
				random := rand.New(rand.NewPCG(seed, 0))
				streams, names := []string{eventstore.AllStreams, "$ce-a", "$et-added"}, []string{"g", "h", "i", "last"}
				at := make(map[[2]string]eventstore.Checkpoint)
				change := func(changes int) {
					for range changes {
						from.changeOneOf(random, 12)
					}
					for _, stream := range streams {
						all := from.checkpoints(stream, eventstore.Start)
						for _, name := range names {
							key := [2]string{stream, name}
							if at[key] = all[random.IntN(len(all))]; name == "last" {
								at[key] = all[len(all)-1]
							}
							from.storeCheckpoint(stream, name, at[key])
						}
					}
				}
				for _, stream := range streams {
					for _, name := range names {
						from.createGroup(stream, name, eventstore.Start)
					}
				}
				change(testenv.ByLane(120, 300))
				if j := job(to, from); file {
					j.Unordered, j.From = unordered, exported(t, from).source()
					run(t, j)
				} else {
					j.Unordered = unordered
					following(t, j, func(round int) bool { change(15); return round < 3 })
				}
				synctest.Wait()
				shown := from.shownEvents(12)
				hidden := func(name string) bool { return !shown[name] }
				for key, checkpoint := range at {
					want := slices.DeleteFunc(from.rawLog(key[0], checkpoint), hidden)
					got := slices.DeleteFunc(to.rawLog(key[0], to.group(key[0], key[1]).From), hidden)
					if unordered && key[1] != "last" {
						require.Subset(t, got, want, key)
					} else {
						require.Equal(t, strings.Join(want, " "), strings.Join(got, " "), "%v %v", key, checkpoint)
					}
				}
			})
		})
	}
}

// rawLog is log without the links in $all.
func (s side) rawLog(stream string, from eventstore.Checkpoint) []string {
	if stream == eventstore.AllStreams {
		return s.changes(from)
	}
	return s.log(stream, from)
}

func oneOf(i int) string { return fmt.Sprintf("%c-%d", 'a'+i%2, i) }

// changeOneOf appends to one of some streams, or truncates or deletes it.
func (s side) changeOneOf(random *rand.Rand, streams int) {
	ctx, name := s.T.Context(), oneOf(random.IntN(streams))
	last, err := s.LastEvent(ctx, name)
	switch n := random.IntN(200); {
	case errors.Is(err, eventstore.ErrStreamDeleted):
	case err != nil, n >= 12:
		s.Add(name)
	case n == 0:
		s.Must(s.HardDelete(ctx, name, eventstore.Any))
	case n < 7:
		s.Must(s.Delete(ctx, name, eventstore.Any))
	default:
		require.NoError(s.T, s.TruncateBefore(ctx, name, last.Event.Number))
	}
	synctest.Wait()
}

func (s side) shownEvents(streams int) map[string]bool {
	shown := make(map[string]bool)
	for i := range streams {
		page, _ := s.ReadPage(s.T.Context(), oneOf(i), eventstore.Start, 1000) // a deleted stream has none
		for _, e := range page.Events {
			shown[fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream)] = true
		}
	}
	return shown
}

// The groups are behind, and move after the copy has caught up.
func TestTheStopReadsOnlyAroundTheCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "23.10").overGRPC(), plainSide(t, "23.10")
		events := testenv.ByLane(10_000, 20_000)
		batch := make([]eventstore.EventData, 1000)
		for i := range events / len(batch) {
			for j := range batch {
				batch[j] = eventstore.JSONEvent("added", j)
			}
			from.Must(from.Append(t.Context(), oneOf(i%4), eventstore.Any, batch))
		}
		all, grpc := from.checkpoints(eventstore.AllStreams, eventstore.Start), from.overGRPC()
		offsets := map[string]int{"early": 700, "middle": events / 2, "late": events - 100}
		for name := range offsets {
			grpc.createGroup(eventstore.AllStreams, name, eventstore.Start)
		}
		var read atomic.Int64
		following(t, job(to, from), func(int) bool {
			for name, i := range offsets {
				from.storeCheckpoint(eventstore.AllStreams, name, all[i])
			}
			from.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				read.Add(int64(bytes.Count(f.Body, []byte("added"))))
				return eventstoretest.Pass
			})
			return false
		})
		require.Less(t, read.Load(), int64(events/4))
		for name, i := range offsets {
			next, err := from.ReadPage(t.Context(), eventstore.AllStreams, all[i], 1)
			require.NoError(t, err)
			start, err := to.ReadPage(t.Context(), eventstore.AllStreams, to.group(eventstore.AllStreams, name).From, 1)
			require.NoError(t, err)
			require.Equal(t, next.Events[0].Event.ID, start.Events[0].Event.ID, name)
		}
	})
}

// project writes the links of a category by hand, without some of them.
func (s side) project(category string, without ...string) {
	s.T.Helper()
	var links []eventstore.EventData
	for e, err := range s.ReadAll(s.T.Context(), eventstore.Start, eventstore.StreamPrefix(category+"-")) {
		require.NoError(s.T, err)
		if data := fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream); !slices.Contains(without, data) {
			links = append(links, eventstore.EventData{
				Type: "$>", Data: []byte(data), Metadata: fmt.Appendf(nil, `{"$c":%d,"$p":%d}`, e.Position.Commit, e.Position.Prepare),
			})
		}
	}
	s.Must(s.Append(s.T.Context(), "$ce-"+category, eventstore.NoStream, links))
}

func TestLinksThatTheSourceHasSkippedRepeatNothing(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := newSide(t, "23.10"), plainSide(t, "4.1")
		from.Add("a-1", "a-2", "a-1", "a-3", "a-1")
		from.project("a", "0@a-2")
		from.createGroup("$ce-a", "g", eventstore.Start)
		from.storeCheckpoint("$ce-a", "g", eventstore.After(2))
		require.NotContains(t, strings.Join(move(t, to, from).Notes, "\n"), "again")
		require.Equal(t, []string{"2@a-1"}, to.consume("$ce-a", "g"))
		translated, err := transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, "$ce-a", eventstore.After(2))
		require.NoError(t, err)
		require.Equal(t, transfer.Translation{Checkpoint: eventstore.After(3)}, translated)
	})
}

func TestALinkThatTheTargetHasSkippedIsNotAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "23.10"), newSide(t, "4.1")
		from.Add("a-1", "a-2", "a-3")
		run(t, job(to, from))
		synctest.Wait()
		to.project("a", "0@a-2")
		from.createGroup("$ce-a", "g", eventstore.Start)
		from.storeCheckpoint("$ce-a", "g", eventstore.After(1))
		run(t, job(to, from))
		require.Equal(t, []string{"0@a-3"}, to.consume("$ce-a", "g"))
	})
}

func TestASecondLinkToAnEventIsNotLost(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := newSide(t, "23.10"), newSide(t, "4.1")
		from.Add("b-1")
		for range 2 {
			from.Must(from.AppendOne(t.Context(), "a-1", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte("0@b-1")}))
		}
		synctest.Wait()
		from.createGroup("$ce-a", "g", eventstore.Start)
		from.storeCheckpoint("$ce-a", "g", eventstore.After(0))
		move(t, to, from)
		require.Equal(t, []string{"0@b-1"}, to.consume("$ce-a", "g"))

		require.NoError(t, from.TruncateBefore(t.Context(), "a-1", 1)) // so a copy lacks the link that is handled
		to = newSide(t, "23.10")
		move(t, to, from)
		require.Equal(t, []string{"0@b-1"}, to.consume("$ce-a", "g"))
	})
}

// $all shows the events of a-X as the rest of an interrupted append to a-1. The checkpoint is between it and the events
// that a-1 has.
func TestTheRestOfAnInterruptedAppendIsNotHandled(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := plainSide(t, "23.10").overGRPC(), plainSide(t, "23.10")
		from.overGRPC().createGroup(eventstore.AllStreams, "g", eventstore.Start)
		from.Add("b-1", "a-X", "a-X")
		at := from.Position()
		from.Add("a-1", "a-1", "a-1")
		from.storeCheckpoint(eventstore.AllStreams, "g", at)
		from.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadAllEventsForwardCompleted && f.Command != messages.ReadAllEventsBackwardCompleted {
				return eventstoretest.Pass
			}
			return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("a-X"), []byte("a-1")))
		})
		move(t, to, from)
		want := []string{"0@a-1", "1@a-1", "2@a-1"}
		require.Equal(t, want, to.rawLog(eventstore.AllStreams, to.group(eventstore.AllStreams, "g").From))
		translated, err := transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, eventstore.AllStreams, at)
		require.NoError(t, err)
		require.Equal(t, want, to.rawLog(eventstore.AllStreams, translated.Checkpoint))
	})
}

// changes returns the events and the deletes of $all after a checkpoint.
func (s side) changes(from eventstore.Checkpoint) (all []string) {
	s.T.Helper()
	for r, err := range s.ReadAll(s.T.Context(), from, eventstore.RawLinks()) {
		require.NoError(s.T, err)
		if e := r.Event; e.Type == "added" {
			all = append(all, fmt.Sprintf("%d@%s", e.Number, e.Stream))
		} else if e.Type == "$streamDeleted" || e.Type == "$metadata" && bytes.Contains(e.Data, []byte("9223372036854775807")) {
			all = append(all, "delete "+strings.TrimPrefix(e.Stream, "$$"))
		}
	}
	return all
}

func TestTranslateAroundDeletes(t *testing.T) {
	for name, c := range map[string]struct {
		twice bool // a first copy has the first delete
		want  []string
	}{
		"one copy": {false, []string{
			"0@b-1 1@b-1 delete a-1 delete a-2 2@b-1", "1@b-1 delete a-1 delete a-2 2@b-1", "delete a-1 delete a-2 2@b-1", "delete a-2 2@b-1", "2@b-1",
		}},
		"two copies": {true, []string{
			"delete a-1 0@b-1 1@b-1 delete a-1 delete a-2 2@b-1", "1@b-1 delete a-1 delete a-2 2@b-1", "delete a-1 delete a-2 2@b-1", "delete a-2 2@b-1", "2@b-1",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withTwo(t, func(t *testing.T, to, from side) {
				from.Add("a-1")
				at := []eventstore.Checkpoint{from.Position()}
				from.Must(from.Delete(t.Context(), "a-1", eventstore.Any))
				if from.Add("b-1"); c.twice {
					run(t, job(to, from))
				}
				at = append(at, from.Position())
				from.Add("a-1", "a-2", "b-1")
				at = append(at, from.Position())
				from.Must(from.Delete(t.Context(), "a-1", eventstore.Any))
				at = append(at, from.Position())
				from.Must(from.HardDelete(t.Context(), "a-2", eventstore.Any))
				at = append(at, from.Position())
				from.Add("b-1")
				run(t, job(to, from))
				for i, want := range c.want {
					translated, err := transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, eventstore.AllStreams, at[i])
					require.NoError(t, err)
					require.Zero(t, translated.Repeated, i)
					require.Equal(t, want, strings.Join(to.changes(translated.Checkpoint), " "), i)
				}
			})
		})
	}
}

// Earlier releases wrote the deletes after all events.
func TestTranslateCountsADeleteThatComesAgain(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "b-1")
		from.Must(from.HardDelete(t.Context(), "a-1", eventstore.Any))
		at := from.Position()
		from.Add("b-1")
		for _, name := range []string{"b-1", "a-1"} {
			j := job(to, from)
			j.Select.Streams = []string{name}
			run(t, j)
		}
		translated, err := transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, eventstore.AllStreams, at)
		require.NoError(t, err)
		require.Equal(t, []string{"1@b-1", "delete a-1"}, to.changes(translated.Checkpoint))
		require.Equal(t, int64(1), translated.Repeated)
	})
}

func TestAGroupOnATruncatedCategory(t *testing.T) {
	for before, want := range map[int64][]string{2: {"0@a-4"}, 4: {"0@a-1", "0@a-2", "0@a-3", "0@a-4"}} {
		withTwo(t, func(t *testing.T, to, from side) {
			from = from.overGRPC()
			from.Add("a-1", "a-2", "a-3", "a-4")
			synctest.Wait()
			from.createGroup("$ce-a", "g", eventstore.Start)
			from.storeCheckpoint("$ce-a", "g", eventstore.After(2))
			require.NoError(t, from.TruncateBefore(t.Context(), "$ce-a", before))
			notes := strings.Join(run(t, job(to, from)).Notes, "\n")
			require.Equal(t, want, to.consume("$ce-a", "g"))
			require.Equal(t, len(want) > 1, strings.Contains(notes, "will receive some events again"), notes)
		})
	}
}

func TestAFailedReadDoesNotPutACheckpointBeyondTheEnd(t *testing.T) {
	deniedByProxy := eventstoretest.Answer(messages.BadRequest, []byte(tcpext.Denied.Text("HTTP status 403")))
	for want, fault := range map[error]eventstoretest.Fault{
		context.DeadlineExceeded:   eventstoretest.Drop,
		eventstore.ErrAccessDenied: deniedByProxy,
	} {
		withTwo(t, func(t *testing.T, to, from side) {
			from.Add("a-1", "a-2")
			synctest.Wait()
			require.NoError(t, from.TruncateBefore(t.Context(), "$ce-a", 2))

			// Report no last event number, as some servers do over gRPC, where Intercept does not work.
			hidden, err := proto.MarshalOptions{AllowPartial: true}.Marshal(&pb.ReadStreamEventsCompleted{
				Result:          pb.ReadStreamEventsCompleted_NoStream.Enum(),
				LastEventNumber: proto.Int64(-1),
			})
			require.NoError(t, err)
			from.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				switch {
				case readsLastOf(f, "$ce-a"):
					return eventstoretest.Answer(messages.ReadStreamEventsBackwardCompleted, hidden)
				case readsLastOf(f, "$$$ce-a"):
					return fault
				}
				return eventstoretest.Pass
			})

			_, err = transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, "$ce-a", eventstore.After(1))
			require.ErrorIs(t, err, want)
		})
	}
}

// The target has events and a delete from a first copy, which a scavenge has removed from the source since.
func TestScavengedEventsOfAnEarlierCopyAreNotRepeated(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := plainSide(t, "26.1").overGRPC(), plainSide(t, "23.10").overGRPC()
		from.createGroup(eventstore.AllStreams, "g", eventstore.Start)
		from.Add("cut-1", "cut-1", "hard-1", "soft-1")
		from.Must(from.Delete(t.Context(), "soft-1", eventstore.Any))
		from.Add("a-1", "cut-1")
		move(t, to, from)
		from.Add("a-1")
		at := from.Position()
		from.storeCheckpoint(eventstore.AllStreams, "g", at)
		from.Add("a-1", "soft-1")
		require.NoError(t, from.TruncateBefore(t.Context(), "cut-1", 2))
		from.Must(from.HardDelete(t.Context(), "hard-1", eventstore.Any))
		move(t, to, from)
		from.ScavengeNow()
		time.Sleep(time.Minute) // it runs in the background
		require.NotContains(t, from.changes(eventstore.Start), "0@soft-1")

		require.NotContains(t, strings.Join(move(t, to, from).Notes, "\n"), "again")
		want := []string{"2@a-1", "1@soft-1", "delete hard-1"}
		require.Equal(t, want, to.changes(to.group(eventstore.AllStreams, "g").From))
		translated, err := transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, eventstore.AllStreams, at)
		require.NoError(t, err)
		require.Equal(t, want, to.changes(translated.Checkpoint))
		require.Zero(t, translated.Repeated)
	})
}

func TestAGroupThatHasHandledAHardDeleteIsCopied(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := plainSide(t, "3.9"), plainSide(t, "4.1")
		from.Add("a-1")
		from.createGroup("a-1", "g", eventstore.Start)
		from.Must(from.HardDelete(t.Context(), "a-1", eventstore.Any))
		from.storeCheckpoint("a-1", "g", eventstore.After(math.MaxInt64))
		move(t, to, from)
		require.Equal(t, eventstore.At(1), to.group("a-1", "g").From)
	})
}

// The stored checkpoint of a listener with partitions stays where it was split, so a translation would repeat events.
func TestACheckpointThatHidesTheProgressOfAListenerIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		"after 5 with partitions 8 epochs 3-3 (in use: do not clear)": "listener with partitions",
		"start with partitions 2 epochs 1-1":                          "listener with partitions",
		"C:9/P:9 with epoch 3":                                        "listener with partitions",
		"after 5 held 2 with epoch 3":                                 "listener with partitions",
		"after 5 with key 7":                                          "is not a valid checkpoint",
		"after 5 held 2":                                              "holds events",
	} {
		_, err := transfer.ParseCheckpoint(text)
		require.ErrorContains(t, err, want, text)
	}
}
