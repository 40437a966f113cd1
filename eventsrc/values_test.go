package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

type user struct {
	Name   string
	Active bool
}

var errActive = errors.New("the user is active")

func isInactive(u user) error {
	if u.Active {
		return errActive
	}
	return nil
}

func rename(name string) eventsrc.ValueOperation[user] {
	return eventsrc.Modify(func(u user) (user, error) { u.Name = name; return u, nil })
}

// valueStep is a Save with its result. All steps of a test have the same key.
type valueStep struct {
	name      string
	operation eventsrc.ValueOperation[user]
	kind      eventsrc.ChangeKind
	reason    error
	value     user // after the step
	status    eventsrc.Status
	sequence  int64
}

func TestValues(t *testing.T) {
	const none, value, deleted = eventsrc.StatusNone, eventsrc.StatusValue, eventsrc.StatusDeleted
	ann, annB, bob, cat := user{"Ann", true}, user{"Ann B.", true}, user{"Bob", false}, user{"Cat", false}
	put := eventsrc.Put[user]
	del := eventsrc.Delete[user]
	steps := []valueStep{
		{"nothing to delete", del(), eventsrc.Unchanged, nil, user{}, none, -1},
		{"nothing to modify", rename("x"), eventsrc.Unchanged, nil, user{}, none, -1},
		{"put if there is a value, and there is none", put(ann).IfExists(), eventsrc.Unchanged, nil, user{}, none, -1},
		{"a condition without a value", put(ann).If(isInactive), eventsrc.Unchanged, nil, user{}, none, -1},
		{"equal to a value that does not exist", put(ann).IfEqual(user{}), eventsrc.Rejected, eventsrc.ErrNotEqual, user{}, none, -1},
		{"put if absent", put(ann).IfAbsent(), eventsrc.Inserted, nil, ann, value, 0},
		{"put if absent, and there is a value", put(bob).IfAbsent(), eventsrc.Unchanged, nil, ann, value, 0},
		{"delete if absent", del().IfAbsent(), eventsrc.Unchanged, nil, ann, value, 0},
		{"a condition that is not met", del().If(isInactive), eventsrc.Rejected, errActive, ann, value, 0},
		{"equal to another value", put(bob).IfEqual(bob), eventsrc.Rejected, eventsrc.ErrNotEqual, ann, value, 0},
		{"the alternative, after a rejection", del().If(isInactive).OrElse(rename("Ann B.")), eventsrc.Updated, nil, annB, value, 1},
		{"the alternative, after no change", put(cat).IfAbsent().OrElse(del().If(isInactive)), eventsrc.Rejected, errActive, annB, value, 1},
		{"the alternative is not needed", put(bob).OrElse(del()), eventsrc.Updated, nil, bob, value, 2},
		{"equal", put(cat).IfEqual(bob), eventsrc.Updated, nil, cat, value, 3},
		{"the same value again is a change", put(cat), eventsrc.Updated, nil, cat, value, 4},
		{"delete, and the condition is met", del().If(isInactive), eventsrc.Deleted, nil, user{}, deleted, 5},
		{"delete again", del(), eventsrc.Unchanged, nil, user{}, deleted, 5},
		{"equal to a deleted value", put(cat).IfEqual(user{}), eventsrc.Rejected, eventsrc.ErrNotEqual, user{}, deleted, 5},
		{"put after a delete", put(ann), eventsrc.Inserted, nil, ann, value, 6},
	}
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		users, other := eventsrc.NewValues[user](storage, "user"), eventsrc.NewValues[user](storage, "user")
		last := eventsrc.State[user]{Sequence: -1}
		for _, step := range steps {
			change, err := users.Save(t.Context(), "7", step.operation)
			if step.reason == nil {
				require.NoError(t, err, step.name)
			} else {
				var rejected *eventsrc.RejectedError
				require.ErrorAs(t, err, &rejected, step.name)
				require.Equal(t, &eventsrc.RejectedError{Stream: "user-7", Sequence: step.sequence, Reasons: []error{step.reason}}, rejected, step.name)
			}
			require.Equal(t, step.kind, change.Kind, step.name)
			require.Equal(t, last.Value, change.Old.Value, step.name)
			require.Equal(t, last.Status, change.Old.Status, step.name)
			require.Equal(t, last.Sequence, change.Old.Sequence, step.name)
			require.Zero(t, change.Retries, step.name)
			for _, values := range []*eventsrc.Values[user]{users, other} { // other reads all from the storage
				now, err := values.Get(t.Context(), "7")
				require.NoError(t, err, step.name)
				require.Equal(t, step.value, now.Value, step.name)
				require.Equal(t, step.status, now.Status, step.name)
				require.Equal(t, step.sequence, now.Sequence, step.name)
				require.Equal(t, eventsrc.Token{Stream: "user-7", Sequence: step.sequence}, now.Token(), step.name)
			}
			last = change.New
			require.Equal(t, step.value, last.Value, step.name)
			require.Equal(t, step.status, last.Status, step.name)
			require.Equal(t, step.sequence, last.Sequence, step.name)
		}
	})
}

func TestOldAndNewAreTheSameIfNothingWasStored(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		users := eventsrc.NewValues[user](storage, "user")
		for range 3 {
			_, err := users.Save(t.Context(), "7", eventsrc.Put(user{"Ann", true}))
			require.NoError(t, err)
			change, err := users.Save(t.Context(), "7", eventsrc.Put(user{}).IfAbsent())
			require.NoError(t, err)
			require.Equal(t, change.Old, change.New)
			change, err = users.Save(t.Context(), "7", eventsrc.Delete[user]().If(isInactive))
			require.ErrorIs(t, err, errActive)
			require.Equal(t, change.Old, change.New)
		}
	})
}

func TestVersionsOfAValue(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		numbers := eventsrc.NewValues[int](storage, "number")
		for _, o := range []eventsrc.ValueOperation[int]{eventsrc.Put(1), eventsrc.Put(2), eventsrc.Delete[int](), eventsrc.Put(3)} {
			_, err := numbers.Save(ctx, "a", o)
			require.NoError(t, err)
		}
		var history []eventsrc.State[int]
		for s, err := range numbers.History(ctx, "a", eventstore.Start) {
			require.NoError(t, err)
			history = append(history, s)
		}
		require.Len(t, history, 4)
		for i, want := range []struct {
			value  int
			status eventsrc.Status
		}{{1, eventsrc.StatusValue}, {2, eventsrc.StatusValue}, {0, eventsrc.StatusDeleted}, {3, eventsrc.StatusValue}} {
			require.Equal(t, want.value, history[i].Value)
			require.Equal(t, want.status, history[i].Status)
			require.Equal(t, int64(i), history[i].Sequence)

			then, err := numbers.At(ctx, "a", int64(i))
			require.NoError(t, err)
			require.Equal(t, history[i], then)

			lastAtTime := history[i]
			for _, s := range history[i:] {
				if s.Time.Equal(lastAtTime.Time) {
					lastAtTime = s
				}
			}
			then, err = numbers.AtTime(ctx, "a", history[i].Time)
			require.NoError(t, err)
			require.Equal(t, lastAtTime, then)
		}
		then, err := numbers.At(ctx, "a", -1)
		require.NoError(t, err)
		require.Equal(t, eventsrc.StatusNone, then.Status, "before the first event")
		then, err = numbers.At(ctx, "a", math.MaxInt64)
		require.NoError(t, err)
		require.Equal(t, history[3], then)
		then, err = numbers.AtTime(ctx, "a", history[0].Time.Add(-1))
		require.NoError(t, err)
		require.Equal(t, int64(-1), then.Sequence)
		for _, err := range numbers.History(ctx, "b", eventstore.Start) {
			require.NoError(t, err)
			require.Fail(t, "another key has a history")
		}
	})
}

func TestEventsOfValues(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		users := eventsrc.NewValues[user](storage, "user")
		for _, o := range []eventsrc.ValueOperation[user]{eventsrc.Put(user{"Ann", true}), eventsrc.Delete[user]()} {
			_, err := users.Save(t.Context(), "7", o, eventsrc.With("by", "Eve"))
			require.NoError(t, err)
		}
		page, err := storage.ReadPage(t.Context(), "user-7", 0, 10)
		require.NoError(t, err)
		require.Len(t, page.Events, 2)
		require.Equal(t, "insert", page.Events[0].Event.Type)
		require.JSONEq(t, `{"Name": "Ann", "Active": true}`, string(page.Events[0].Event.Data))
		require.Equal(t, "delete", page.Events[1].Event.Type)
		for _, e := range page.Events {
			var by string
			_, err := typed.Metadata(e, "by", &by)
			require.NoError(t, err)
			require.Equal(t, "Eve", by)
		}
	})
}

func TestValuesThatAreNullInJSON(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		pointers, other := eventsrc.NewValues[*user](storage, "pointer"), eventsrc.NewValues[*user](storage, "pointer")
		change, err := pointers.Save(t.Context(), "7", eventsrc.Put[*user](nil))
		require.NoError(t, err)
		require.Equal(t, eventsrc.Inserted, change.Kind)
		now, err := other.Get(t.Context(), "7")
		require.NoError(t, err)
		require.Nil(t, now.Value)
		require.Equal(t, eventsrc.StatusValue, now.Status, "null is a value")
		change, err = other.Save(t.Context(), "7", eventsrc.Put(&user{"Ann", true}).IfEqual(nil))
		require.NoError(t, err)
		require.Equal(t, eventsrc.Updated, change.Kind)
	})
}

func TestConvert(t *testing.T) {
	storage := eventsrc.Memory()
	users := eventsrc.NewValues[user](storage, "user")
	name := func(u user) string { return u.Name }
	ofName := func(name string) user { return user{Name: name} }
	convert := func(o eventsrc.ValueOperation[string]) eventsrc.ValueOperation[user] {
		return eventsrc.Convert(o, name, ofName)
	}
	for _, step := range []struct {
		operation eventsrc.ValueOperation[string]
		kind      eventsrc.ChangeKind
		value     string
	}{
		{eventsrc.Delete[string](), eventsrc.Unchanged, ""},
		{eventsrc.Put("Ann").IfAbsent(), eventsrc.Inserted, "Ann"},
		{eventsrc.Modify(func(s string) (string, error) { return strings.ToUpper(s), nil }), eventsrc.Updated, "ANN"},
		{eventsrc.Put("Bob").IfEqual("Ann"), eventsrc.Rejected, "ANN"},
		{eventsrc.Put("Bob").IfEqual("ANN"), eventsrc.Updated, "Bob"},
		{eventsrc.Delete[string](), eventsrc.Deleted, ""},
	} {
		change, err := users.Save(t.Context(), "7", convert(step.operation))
		require.Equal(t, step.kind == eventsrc.Rejected, errors.Is(err, eventsrc.ErrNotEqual))
		require.Equal(t, step.kind, change.Kind)
		require.Equal(t, step.value, change.New.Value.Name)
	}
}

func TestMapShowsAPartOfValues(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		users := eventsrc.NewValues[user](storage, "user")
		names := eventsrc.Map(users, func(u user) string { return "name: " + u.Name })
		now, err := names.Get(ctx, "7")
		require.NoError(t, err)
		require.Equal(t, eventsrc.StatusNone, now.Status)
		require.Empty(t, now.Value, "the function gets no value that does not exist")
		for _, name := range []string{"Ann", "Bob"} {
			_, err := users.Save(ctx, "7", eventsrc.Put(user{Name: name}))
			require.NoError(t, err)
		}
		_, err = users.Save(ctx, "7", eventsrc.Delete[user]())
		require.NoError(t, err)
		var history []string
		for s, err := range names.History(ctx, "7", eventstore.After(0)) {
			require.NoError(t, err)
			history = append(history, s.Value+"/"+s.Status.String())
			then, err := names.At(ctx, "7", s.Sequence)
			require.NoError(t, err)
			require.Equal(t, s, then)
			require.Equal(t, eventsrc.Token{Stream: "user-7", Sequence: s.Sequence}, s.Token())
		}
		require.Equal(t, []string{"name: Bob/value", "/deleted"}, history)
		then, err := names.AtTime(ctx, "7", now.Time)
		require.NoError(t, err)
		require.Equal(t, int64(-1), then.Sequence)
	})
}

func TestConditionsOfValuesBeginAtTheRight(t *testing.T) {
	users := eventsrc.NewValues[user](eventsrc.Memory(), "user")
	var calls []string
	condition := func(name string, result error) func(eventsrc.State[user]) error {
		return func(eventsrc.State[user]) error { calls = append(calls, name); return result }
	}
	_, err := users.Save(t.Context(), "7", eventsrc.Put(user{}).IfState(condition("left", nil)).IfState(condition("right", nil)))
	require.NoError(t, err)
	require.Equal(t, []string{"right", "left"}, calls)

	calls = nil
	_, err = users.Save(t.Context(), "7", eventsrc.Put(user{}).IfState(condition("left", nil)).IfState(condition("right", errActive)))
	require.ErrorIs(t, err, errActive)
	require.Equal(t, []string{"right"}, calls)
}

func TestAValueThatCannotBeStored(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		numbers := eventsrc.NewValues[float64](storage, "number")
		_, err := numbers.Save(t.Context(), "7", eventsrc.Put(math.NaN()))
		require.ErrorContains(t, err, "NaN")
		_, err = numbers.Save(t.Context(), "", eventsrc.Put(1.0))
		require.ErrorIs(t, err, eventstore.ErrArgument)
		change, err := numbers.Save(t.Context(), "7", eventsrc.Put(2.0))
		require.NoError(t, err)
		require.Equal(t, int64(0), change.New.Sequence)
	})
}

func TestAnOperationThatRejectsWithoutAReason(t *testing.T) {
	numbers := eventsrc.NewValues[int](eventsrc.Memory(), "number")
	change, err := numbers.Save(t.Context(), "7", func(eventsrc.State[int]) eventsrc.Decision[int] {
		return eventsrc.Decision[int]{Kind: eventsrc.Rejected}
	})
	require.Equal(t, eventsrc.Rejected, change.Kind)
	var rejected *eventsrc.RejectedError
	require.ErrorAs(t, err, &rejected)
}

func TestAFailedSaveOfAValueHasChangedNothing(t *testing.T) {
	errDisk := errors.New("the disk is full")
	storage := &spy{Storage: eventsrc.Memory(), beforeAppend: func(_ context.Context, _ string) error { return errDisk }}
	numbers := eventsrc.NewValues[int](storage, "number")
	change, err := numbers.Save(t.Context(), "7", eventsrc.Put(1))
	require.ErrorIs(t, err, errDisk)
	require.NotContains(t, []eventsrc.ChangeKind{eventsrc.Inserted, eventsrc.Updated, eventsrc.Deleted}, change.Kind)
}

func TestManyProgramsChangeOneValue(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		const programs, goroutines, changes = 3, 2, 10
		increment := eventsrc.Modify(func(n int) (int, error) { return n + 1, nil }).OrElse(eventsrc.Put(1))
		var running sync.WaitGroup
		errs := make([]error, programs*goroutines)
		seen := make([][]int, programs*goroutines)
		for i := range programs {
			numbers := eventsrc.NewValues[int](storage, "number")
			for j := range goroutines {
				running.Go(func() {
					i := i*goroutines + j
					for range changes {
						change, err := numbers.Save(t.Context(), "7", increment)
						errs[i] = errors.Join(errs[i], err)
						seen[i] = append(seen[i], change.New.Value)
						if change.New.Value != change.Old.Value+1 || change.New.Sequence != int64(change.Old.Value) {
							errs[i] = errors.Join(errs[i], fmt.Errorf("wrong change %+v", change))
						}
					}
				})
			}
		}
		running.Wait()
		require.NoError(t, errors.Join(errs...))
		all := slices.Sorted(slices.Values(slices.Concat(seen...)))
		require.Len(t, all, programs*goroutines*changes)
		for i, value := range all {
			require.Equal(t, i+1, value, "each change was made once")
		}
	})
}
