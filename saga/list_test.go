package saga

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

const (
	listOfExpiry = "saga_deadlines-s/lot/due"
	aYear        = 365 * 24 * time.Hour
	shift        = 5 * time.Minute
)

// Each of these functions counts as another build.
var (
	earlier = expireAt(func(l lot) time.Time { return l.Due.Add(-shift) })
	later   = expireAt(func(l lot) time.Time { return l.Due.Add(shift) })
)

func (w *world) setMany(count int, in time.Duration) {
	w.t.Helper()
	for i := range count {
		w.setDue(fmt.Sprint(i), in)
	}
}

func TestARestartReadsNoAggregate(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		first, second := w.start(expiry), w.start(expiry)
		for round := range 8 {
			w.setMany(600, aYear+time.Duration(round)*time.Second)
			time.Sleep(5 * time.Second)
		}
		require.Less(t, len(w.read(listOfExpiry)), 6, "the list was not written anew")

		first.kill()
		second.kill()
		due := w.setDue("0", time.Minute)
		r := w.start(expiry)
		time.Sleep(2 * time.Minute)

		w.requireExpired("0", due)
		require.Equal(t, 599, r.Status().Open)
		require.Less(t, r.evolved.Load(), int64(30))
	})
}

func TestAnotherReplicaContinuesTheListAndEachTimeIsWrittenOnce(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		writer := w.start(expiry).waitIdle()
		second, third := w.start(expiry), w.start(expiry)
		w.setDue("before", aYear)
		time.Sleep(time.Minute)
		writer.kill()
		w.setDue("after", aYear)
		time.Sleep(time.Minute)
		second.kill()
		third.kill()

		var stored string
		for _, e := range w.read(listOfExpiry) {
			stored += string(e.Data)
		}
		require.Equal(t, 1, strings.Count(stored, `"before"`))
		require.Equal(t, 1, strings.Count(stored, `"after"`))

		r := w.start(expiry).waitIdle()
		require.Equal(t, 2, r.Status().Open)
		require.Zero(t, r.evolved.Load())
	})
}

func TestAnIdleListIsWrittenOnceAnHour(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.start(expiry)
		w.start(expiry)
		w.setDue("1", aYear)
		time.Sleep(time.Minute)

		writes, _ := w.writesDuring(65 * time.Minute)
		require.Equal(t, 1, writes[listOfExpiry])
		require.Equal(t, 2*130, writes["listener_report-s/lot/due"])
	})
}

func TestOneReplicaScansForANewBuild(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		w.setMany(300, 2*shift)
		old := w.start(later).waitIdle()

		var replicas []*replica
		for range 3 {
			replicas = append(replicas, w.start(earlier))
		}
		time.Sleep(time.Minute)

		var evolved int64
		for _, r := range replicas {
			evolved += r.evolved.Load()
		}
		require.EqualValues(t, 300, evolved)

		// Only a replica that has taken the times from the list is left.
		old.stop()
		for _, r := range replicas {
			if r.evolved.Load() > 0 {
				r.kill()
			}
		}
		time.Sleep(shift)
		w.requireTypes("lot-0", "set expired")
		w.requireTypes("lot-299", "set expired")
	})
}

func TestAScanIsContinued(t *testing.T) {
	const count = 3000
	for name, isRestart := range map[string]bool{"after a restart": true, "by another replica": false} {
		t.Run(name, func(t *testing.T) {
			onTCP(t, func(t *testing.T, w *world) {
				w.setMany(count, aYear)
				w.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.ReadStreamEventsForwardCompleted {
						return eventstoretest.Delay(5 * time.Millisecond)
					}
					return eventstoretest.Pass
				})

				first := w.start(expiry)
				time.Sleep(time.Second)
				next := w.declare(expiry)
				if !isRestart {
					next.start()
				}

				time.Sleep(11 * time.Second)
				require.Zero(t, next.evolved.Load())
				require.Less(t, first.evolved.Load(), int64(count))
				first.kill()
				if isRestart {
					next.start()
				}

				next.waitIdle()
				require.Equal(t, count, next.Status().Open)
				require.Less(t, next.evolved.Load(), int64(count-400), "the first page was read again")
			})
		})
	}
}

func TestNewDeadlinesAreOnTimeDuringAScan(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.add("lot-old", bid{})
		w.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadStreamEventsForward && strings.Contains(string(f.Body), "lot-old") {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})

		r := w.start(expiry)
		time.Sleep(time.Second)
		due := w.setDue("new", time.Second)
		time.Sleep(2 * time.Second)

		require.False(t, r.deadlines[0].running.Load().isComplete.Load())
		w.requireExpired("new", due)
	})
}

func TestAReleaseMovesTheOpenDeadlinesAndRepeatsNone(t *testing.T) {
	onBoth(t, func(_ *testing.T, w *world) {
		none := w.start(expireAt(func(lot) time.Time { return time.Time{} }))
		decided := w.setDue("decided", time.Minute)
		postponed, advanced := w.setDue("postponed", 3*time.Minute), w.setDue("advanced", 3*shift)
		none.waitIdle().stop()

		r := w.start(expiry)
		time.Sleep(2 * time.Minute)
		r.stop()

		r = w.start(later)
		w.add("lot-decided", bid{})
		time.Sleep(7 * time.Minute)
		r.stop()

		w.start(earlier)
		time.Sleep(2 * time.Minute)
		w.requireExpired("decided", decided)
		w.requireExpired("postponed", postponed.Add(shift))
		w.requireExpired("advanced", advanced.Add(-shift))
	})
}

func TestTwoBuildsDoNotTakeTurnsAndTheRemainingOneGetsTheList(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		old := w.start(expiry).waitIdle()
		canary := w.start(later).waitIdle()
		for i := range 20 {
			w.setDue(fmt.Sprint(i), aYear)
			time.Sleep(7 * time.Second)
		}

		var builds []string
		for _, e := range w.read(listOfExpiry) {
			r, _ := decodeListRecord(e)
			builds = append(builds, r.Build)
		}
		require.Len(t, slices.Compact(builds), 2)

		canary.stop()
		due := w.setDue("last", 2*time.Minute)
		time.Sleep(time.Minute)
		old.kill()

		r := w.start(expiry).waitIdle()
		require.Zero(t, r.evolved.Load())
		require.Equal(t, 21, r.Status().Open)
		time.Sleep(2 * time.Minute)
		w.requireExpired("last", due)
	})
}

func TestADamagedListLosesNoDeadline(t *testing.T) {
	damages := map[string]func(w *world) error{
		"deleted": func(w *world) error {
			_, err := w.client.Delete(w.t.Context(), listOfExpiry, eventstore.Any)
			return err
		},
		"without its first records": func(w *world) error {
			return w.client.TruncateBefore(w.t.Context(), listOfExpiry, w.read(listOfExpiry)[3].Number)
		},
		"without any record": func(w *world) error {
			return w.client.TruncateBefore(w.t.Context(), listOfExpiry, int64(len(w.read(listOfExpiry))))
		},
		"with times that are no object": func(w *world) error {
			w.addRecord(listOfExpiry, listType, `{"times":[1]}`)
			return nil
		},
		"with a foreign event": func(w *world) error {
			w.addUnknown(listOfExpiry)
			return nil
		},
	}

	for name, damage := range damages {
		for _, isRunning := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", isRunning), func(t *testing.T) {
				onBoth(t, func(t *testing.T, w *world) {
					r := w.start(expiry)
					var times []time.Time
					for i := range 4 {
						times = append(times, w.setDue(fmt.Sprint(i), 3*time.Minute))
						time.Sleep(5 * time.Second)
					}
					if !isRunning {
						r.stop()
					}

					require.NoError(t, damage(w))
					times = append(times, w.setDue("4", 3*time.Minute))
					time.Sleep(time.Minute)
					r.stop()
					r = w.start(expiry)
					time.Sleep(20 * time.Second)
					r.stop()

					r = w.start(expiry).waitIdle()
					require.Zero(t, r.evolved.Load(), "the list was not repaired")
					time.Sleep(2 * time.Minute)
					for i, due := range times {
						w.requireExpired(fmt.Sprint(i), due)
					}
				})
			})
		}
	}
}

func TestTheLongestKeysFitIntoTheRecordsOfAList(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		for i := range 400 {
			w.setDue(fmt.Sprintf("%s%04d", strings.Repeat("<", 1020), i), aYear)
		}
		w.finish(expiry)

		for _, e := range w.read(listOfExpiry) {
			require.Less(t, len(e.Data), 1<<20)
		}
		r := w.start(expiry).waitIdle()
		require.Equal(t, 400, r.Status().Open)
		require.Zero(t, r.evolved.Load())
	})
}
