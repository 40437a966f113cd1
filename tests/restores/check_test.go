package restores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// The mistakes that a run can find.
var (
	errMixed      = errors.New("the events are not those of one history")
	errIncomplete = errors.New("events are missing at the end, without an error")
	errStale      = errors.New("a load after the fault did not return the server's history")
	errFailed     = errors.New("unexpected error")
)

// execute runs a plan in virtual time, and returns the first mistake.
func execute(t *testing.T, p plan, c consumer) (mistake error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRun(t, p, c)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		consume := c.open(r, r.client)
		if p.Cached > 0 {
			require.NoError(t, r.old.write(ctx, lostPart, p.Cached-p.Backup, p.Padding))
			_, err := consume(ctx)
			require.NoError(t, err)
		}
		r.diverge(ctx)
		finished := make(chan error, 1)
		go func() { finished <- r.finishFault(t.Context()) }()
		r.arm()
		got, err := consume(ctx)
		r.beginFault() // if the consumer was faster
		require.NoError(t, <-finished)
		mistake = r.check(got, err)
		if c.loads && mistake == nil {
			mistake = errors.Join(r.checkLoad(ctx, "the same process", consume), r.checkLoad(ctx, "another process", c.open(r, r.restored.direct)))
		}
	})
	return mistake
}

// history returns the labels of the backup, count events of a part and the later events, in the order of the consumer.
func (r *run) history(part string, count, later int) string {
	parts := slices.Concat(
		slices.Repeat([]string{backupPart}, r.Backup), slices.Repeat([]string{part}, count), slices.Repeat([]string{laterPart}, later))
	for i := range parts {
		parts[i] += ":" + strconv.Itoa(i) + " "
	}
	if r.consumer.isBackward {
		slices.Reverse(parts)
	}
	return strings.Join(parts, "")
}

// histories returns what the stream has before the fault, and what it has in the end.
func (r *run) histories() (first, last string) {
	if r.Fault.restores() {
		return r.history(lostPart, r.Lost, 0), r.history(newPart, r.New, r.Later)
	}
	return r.history(lostPart, r.Lost, 0), r.history(lostPart, r.Lost, r.Later)
}

func (r *run) isMixed(got string) bool {
	return !strings.HasPrefix(r.first, got) && !strings.HasPrefix(r.last, got)
}

// check judges the result of the consumer during which the fault has happened.
func (r *run) check(got string, err error) error {
	isNoticed := errors.Is(err, eventstore.ErrHistoryChanged) || errors.Is(err, listener.ErrBeyondEnd) || errors.Is(err, subscription.ErrBeyondEnd)
	var mistake error
	switch {
	case r.isMixed(got):
		mistake = errMixed
	case isNoticed && r.Fault.restores():
		return nil
	case err != nil:
		mistake = errFailed
	case got == r.last, got == r.first && !r.consumer.follows:
		return nil
	case r.consumer.isBackward && r.Fault.removes(): // the events that it had not got are gone
		return nil
	default:
		mistake = errIncomplete
	}
	return fmt.Errorf("%w: got %s and the error %v", mistake, summary(got), err) //nolint:errorlint // err may be nil
}

// checkLoad finds a state of the old history, or of both, in a cache or a snapshot.
func (r *run) checkLoad(ctx context.Context, who string, load consume) error {
	got, err := load(ctx)
	if err != nil || got != r.last {
		return fmt.Errorf("%w: %s got %s and the error %v", errStale, who, summary(got), err) //nolint:errorlint // err may be nil
	}
	return nil
}

// summary leaves out the labels that lie between their neighbors, as in "both:0 .. both:9 lost:10 .. lost:20".
func summary(labels string) string {
	all := strings.Fields(labels)
	areNeighbors := func(i, j int) bool {
		part, digits, _ := strings.Cut(all[i], ":")
		number, _ := strconv.Atoi(digits)
		return all[j] == fmt.Sprint(part, ":", number+1) || all[j] == fmt.Sprint(part, ":", number-1)
	}
	shown := slices.Clone(all)
	for i := 1; i < len(all)-1; i++ {
		if areNeighbors(i, i-1) && areNeighbors(i, i+1) {
			shown[i] = ".."
		}
	}
	return fmt.Sprint(slices.CompactFunc(shown, func(a, b string) bool { return a == ".." && b == ".." }))
}
