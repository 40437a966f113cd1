package eventsrc_test

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// ward is a process that has Ann, the person 7, in the stream c-7. Another process erases her.
type ward struct {
	client *eventstore.Client
	all    typed.Keys // past the cache
	events *typed.Registry[any]
	stream *eventsrc.Stream[any]
	view   *eventsrc.View[any, string]
	folded *atomicstore.FoldedStore[any, string]
	scopes *atomicstore.Store[any]
}

func withWard(t *testing.T, isCached bool, test func(t *testing.T, w *ward)) {
	t.Helper()
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		w := &ward{client: client, all: typed.StreamKeys(client, "person")}
		if w.events = patientEvents.Personal(w.all); isCached {
			w.events = patientEvents.Personal(typed.CachedKeys(w.all, time.Minute))
		}
		_, w.folded = viewAndFold(t, client, w.events, nameOf)
		w.stream = eventsrc.NewStream(eventsrc.On(client), "c", w.events)
		w.view = eventsrc.NewView(w.stream, eventsrc.ViewConfig[any, string]{
			Name: "v", Evolve: nameOf, Snapshots: eventsrc.SnapshotsOn(client), SnapshotEvery: 1,
		})
		var err error
		w.scopes, err = atomicstore.New(client, atomicstore.Config[any]{Category: "c", Events: w.events})
		require.NoError(t, err)
		addToBoth(t, w.view, w.folded, "7", any(treated{})) // the states begin with snapshots
		addToBoth(t, w.view, w.folded, "7", ann)
		_, err = w.scopes.Events(t.Context(), "7")
		require.NoError(t, err)
		test(t, w)
	})
}

// withWards runs a test with and without CachedKeys.
func withWards(t *testing.T, name string, test func(t *testing.T, w *ward)) {
	t.Helper()
	t.Run(name+" with a cache", func(t *testing.T) { withWard(t, true, test) })
	t.Run(name+" without a cache", func(t *testing.T) { withWard(t, false, test) })
}

func (w *ward) erase(t *testing.T) {
	t.Helper()
	assert.NoError(t, w.all.Erase(t.Context(), "7"))
}

// names returns the names that a new process can read in a stream.
func (w *ward) names(t *testing.T, stream string) (names []string) {
	t.Helper()
	for e, err := range typed.Events(patientEvents.Personal(w.all), w.client.ReadStream(t.Context(), stream, eventstore.Start)) {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			break
		}
		require.NoError(t, err)
		if name := nameOf("", e); name != "" {
			names = append(names, name)
		}
	}
	return names
}

func (w *ward) requireNoKey(t *testing.T) {
	t.Helper()
	_, found, err := w.all.Find(t.Context(), "7")
	require.NoError(t, err)
	require.False(t, found, "the person has a new key")
}

// shout makes an event from a name. It changes the name, so that only the keys show where it comes from.
func shout(person, name string) []any {
	if name == "" {
		return []any{treated{}}
	}
	return []any{admitted{person, strings.ToUpper(name)}}
}

func accept[S any](context.Context, S) error { return nil }

func TestAnErasedNameIsNotStoredWithANewKey(t *testing.T) {
	for _, person := range []string{"7", "8"} {
		for _, call := range []string{"Update", "Save"} {
			withWards(t, call+" for the person "+person, func(t *testing.T, w *ward) {
				var seen []string
				decide := func(s eventsrc.State[string]) ([]any, error) {
					if seen = append(seen, s.Value); len(seen) == 1 {
						w.erase(t)
					}
					return shout(person, s.Value), nil
				}
				var err error
				if call == "Update" {
					_, err = w.view.UpdateState(t.Context(), "7", decide)
				} else {
					_, err = w.stream.Save(t.Context(), "7", w.stream.Insert(treated{}), w.view.Decide("7", decide))
				}
				require.NoError(t, err)
				require.Equal(t, []string{"Ann", ""}, seen)
				require.Empty(t, w.names(t, "c-7"))
				w.requireNoKey(t)
				requireStored(t, w.client, false, "c_v_snapshot-7", "state-7")
			})
		}
	}
}

func TestAPersonWhoComesBackDoesNotGetTheErasedName(t *testing.T) {
	withWard(t, true, func(t *testing.T, w *ward) {
		w.erase(t)
		_, err := w.client.Append(t.Context(), "c-other", eventstore.Any, patientEvents.Personal(w.all).Encode(admitted{"7", "Bea"}))
		require.NoError(t, err)
		_, err = w.view.Update(t.Context(), "7", func(name string) ([]any, error) { return []any{admitted{"7", name + "!"}}, nil })
		require.NoError(t, err)
		require.Equal(t, []string{"!"}, w.names(t, "c-7"))
		require.Equal(t, []string{"Bea"}, w.names(t, "c-other"))
	})
}

func TestAProcessWithTheOldKeyStoresANewName(t *testing.T) {
	bea := any(admitted{"7", "Bea"})
	for name, store := range map[string]func(context.Context, *ward) error{
		"Update": func(ctx context.Context, w *ward) error {
			_, err := w.view.Update(ctx, "7", func(string) ([]any, error) { return []any{bea}, nil })
			return err
		},
		"Insert": func(ctx context.Context, w *ward) error {
			_, err := w.stream.Save(ctx, "7", w.stream.Insert(bea))
			return err
		},
		"StoreIfValid": func(ctx context.Context, w *ward) error {
			_, err := w.scopes.StoreIfValid(ctx, "7", bea, accept)
			return err
		},
	} {
		withWards(t, name, func(t *testing.T, w *ward) {
			w.erase(t)
			require.NoError(t, store(typed.TrackKeys(t.Context()), w))
			require.Equal(t, []string{"Bea"}, w.names(t, "c-7"))
		})
	}
}

func TestAConditionIsCheckedAgainWithoutTheErasedName(t *testing.T) {
	errOther, event := errors.New("another name"), any(admitted{"7", "ANN"})
	for name, store := range map[string]func(ctx context.Context, w *ward, check func(string) error) error{
		"If": func(ctx context.Context, w *ward, check func(string) error) error {
			_, err := w.stream.Save(ctx, "7", w.view.If("7", check, event))
			return err
		},
		"FoldedStore": func(ctx context.Context, w *ward, check func(string) error) error {
			_, err := w.folded.StoreIfValid(ctx, "7", event, func(_ context.Context, name string) error { return check(name) })
			return err
		},
		"Store": func(ctx context.Context, w *ward, check func(string) error) error {
			_, err := w.scopes.StoreIfValid(ctx, "7", event, func(_ context.Context, past []typed.Event[any]) error { return check(nameOf("", past[1])) })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWard(t, true, func(t *testing.T, w *ward) {
				w.erase(t)
				var seen []string
				require.ErrorIs(t, store(t.Context(), w, func(name string) error {
					if seen = append(seen, name); name != "Ann" {
						return errOther
					}
					return nil
				}), errOther)
				require.Equal(t, []string{"Ann", ""}, seen)
				require.Empty(t, w.names(t, "c-7"))
			})
		})
	}
}

// The erased key is also that of an earlier event in the same append.
func TestAConditionOnANewEventIsCheckedAgainAfterAnErasure(t *testing.T) {
	withWards(t, "If", func(t *testing.T, w *ward) {
		calls := 0
		_, err := w.stream.Save(t.Context(), "new", w.stream.Insert(admitted{"7", "Bea"}), w.view.If("new", func(string) error {
			if calls++; calls == 1 {
				w.erase(t)
			}
			return nil
		}, admitted{"7", "BEA"}))
		require.NoError(t, err)
		require.Equal(t, 2, calls)
	})
}

func TestAValidationDoesNotCopyAnErasedNameToAnotherStream(t *testing.T) {
	withWards(t, "folded", func(t *testing.T, w *ward) {
		_, err := w.folded.StoreIfValid(t.Context(), "7", treated{}, func(ctx context.Context, name string) error {
			w.erase(t) //nolint:contextcheck // another process
			_, err := w.stream.Save(ctx, "copy", w.stream.Insert(shout("7", name)...))
			return err
		})
		require.NoError(t, err)
		require.Empty(t, w.names(t, "c-copy"))
	})
}

// The second caller decides on an event of the first one, which is not stored yet.
func TestANameFromTheSameRoundIsNotStoredWithANewKey(t *testing.T) {
	withWards(t, "Update", func(t *testing.T, w *ward) {
		var callers sync.WaitGroup
		var seen []string
		queued := make(chan struct{})
		for _, decide := range []func(string) ([]any, error){
			func(string) ([]any, error) { <-queued; return []any{treated{}}, nil },
			func(string) ([]any, error) {
				if len(seen) > 0 {
					return []any{treated{}}, nil
				}
				return []any{ann}, nil
			},
			func(name string) ([]any, error) {
				if seen = append(seen, name); len(seen) == 1 {
					assert.Empty(t, w.names(t, "c-new"), "the callers share a round")
					w.erase(t)
				}
				return shout("7", name), nil
			},
		} {
			callers.Go(func() {
				_, err := w.view.Update(t.Context(), "new", decide)
				assert.NoError(t, err)
			})
			synctest.Wait()
		}
		close(queued)
		callers.Wait()
		require.Equal(t, []string{"Ann", ""}, seen)
		require.Empty(t, w.names(t, "c-new"))
		w.requireNoKey(t)
	})
}

func TestTheKeyOfOnePersonAmongManyIsChecked(t *testing.T) {
	withWard(t, true, func(t *testing.T, w *ward) {
		var persons []any
		for i := range 100 {
			persons = append(persons, admitted{"p" + strconv.Itoa(i), ""})
		}
		persons[50] = ann
		_, err := w.stream.Save(t.Context(), "many", w.stream.Insert(persons...))
		require.NoError(t, err)
		view := eventsrc.NewView(w.stream, eventsrc.ViewConfig[any, string]{
			Evolve: func(names string, e typed.Event[any]) string { return names + nameOf("", e) },
		})
		_, err = view.Get(t.Context(), "many")
		require.NoError(t, err)
		w.erase(t)
		_, err = view.Update(t.Context(), "many", func(name string) ([]any, error) { return shout("7", name), nil })
		require.NoError(t, err)
		require.Empty(t, w.names(t, "c-many"))
	})
}

// wardReads return the name in c-7.
var wardReads = map[string]func(context.Context, *ward) (string, error){
	"Get": func(ctx context.Context, w *ward) (string, error) {
		s, err := w.view.Get(ctx, "7", eventsrc.AtLeast(1))
		return s.Value, err
	},
	"At": func(ctx context.Context, w *ward) (string, error) {
		s, err := w.view.At(ctx, "7", 1)
		return s.Value, err
	},
	"History": func(ctx context.Context, w *ward) (string, error) {
		for s, err := range w.view.History(ctx, "7", eventstore.At(1)) {
			return s.Value, err
		}
		return "", nil
	},
	"Events": func(ctx context.Context, w *ward) (string, error) {
		for e, err := range w.stream.Events(ctx, "7", eventstore.At(1)) {
			return nameOf("", e), err
		}
		return "", nil
	},
	"Update": func(ctx context.Context, w *ward) (string, error) {
		s, err := w.view.Update(ctx, "7", func(string) ([]any, error) { return nil, nil })
		return s.Value, err
	},
	"State": func(ctx context.Context, w *ward) (string, error) { return w.folded.State(ctx, "7") },
	"StoreIfValid": func(ctx context.Context, w *ward) (string, error) {
		r, err := w.folded.StoreIfValid(ctx, "7", treated{}, accept)
		return r.State, err
	},
	"a rejection": func(ctx context.Context, w *ward) (string, error) {
		_, rejection := w.folded.StoreIfValid(ctx, "7", treated{}, func(_ context.Context, name string) error { return errors.New(name) })
		return rejection.Error(), nil
	},
}

// wardWrites store an event in c-copy.
var wardWrites = map[string]func(context.Context, *ward, any) error{
	"Update": func(ctx context.Context, w *ward, event any) error {
		_, err := w.view.Update(ctx, "copy", func(string) ([]any, error) { return []any{event}, nil })
		return err
	},
	"IfSequence": func(ctx context.Context, w *ward, event any) error {
		_, err := w.stream.Save(ctx, "copy", w.stream.IfSequence(-1, event))
		return err
	},
	"Store": func(ctx context.Context, w *ward, event any) error {
		_, err := w.scopes.StoreIfValid(ctx, "copy", event, accept)
		return err
	},
}

// With a tracked context, data that was read before an erasure is never stored under a new key.
func TestTrackKeysCoversEachReadAndWrite(t *testing.T) {
	for name, read := range wardReads {
		withWards(t, name, func(t *testing.T, w *ward) {
			ctx := typed.TrackKeys(t.Context())
			name, err := read(ctx, w)
			require.NoError(t, err)
			require.Equal(t, "Ann", name)
			w.erase(t)
			for how, write := range wardWrites {
				require.ErrorIs(t, write(ctx, w, shout("7", name)[0]), typed.ErrErased, how)
			}
			require.Empty(t, w.names(t, "c-copy"))
			w.requireNoKey(t)
			require.NoError(t, wardWrites["Update"](ctx, w, treated{}), "the event has no personal data")
		})
	}
}

func TestACachedKeyRefusesAnEqualValueWithoutTrackKeys(t *testing.T) {
	for name, write := range wardWrites {
		t.Run(name, func(t *testing.T) {
			withWard(t, true, func(t *testing.T, w *ward) {
				w.erase(t)
				requireBoth(t, w.view, w.folded, "7", "Ann")
				require.ErrorIs(t, write(t.Context(), w, ann), typed.ErrErased)
				w.requireNoKey(t)
				requireBoth(t, w.view, w.folded, "7", "")
				require.NoError(t, write(t.Context(), w, ann), "the person comes back")
			})
		})
	}
}

func TestARewriteDoesNotStoreAnErasedNameWithANewKey(t *testing.T) {
	storage, keys, ctx := eventsrc.Memory(), typed.MemoryKeys(), typed.TrackKeys(t.Context())
	events := patientEvents.Personal(keys)
	stream := eventsrc.NewStream(storage, "c", events)
	_, err := stream.Save(ctx, "7", stream.Insert(ann))
	require.NoError(t, err)
	var old typed.Event[any]
	for old, err = range stream.Events(ctx, "7", eventstore.Start) {
		require.NoError(t, err)
	}
	require.NoError(t, keys.Erase(ctx, "7"))
	require.ErrorIs(t, eventsrc.UnsafeRewrite(ctx, storage, *old.Event, events.EncodeContext(ctx, old.Value)[0]), typed.ErrErased)
}

// Values have no keys, so they cannot store a tagged field at all.
func TestValuesRefusePersonalData(t *testing.T) {
	require.Panics(t, func() { eventsrc.NewValues[admitted](eventsrc.Memory(), "v") })
}
