package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
)

// This file checks what only a saga has: listeners that share a lease, and deadlines.

// worksUnderLeader reports whether the listener makes the calls of a saga, under the lease of another listener.
func (l *storedListener) worksUnderLeader() bool { return l.Listener != nil && l.Listener.Leader != "" }

// holder returns the record that says which instance has last run the listener, and until when.
func (l *storedListener) holder() *storedListener { return cmp.Or(l.leader, l) }

// readCalls sets l to the state of a listener of calls, given the last record in one of its streams. If that fails, l
// is unchanged.
//
// The report of such a listener says how it is doing, because its checkpoint's record changes only with a save. The
// lease of its leader says whether it runs, if that is in a StreamStore on this server.
func (k *check) readCalls(ctx context.Context, found, l *storedListener) error {
	own := *found
	if !own.isReport() {
		report, err := k.readStream(ctx, checkpoints.ReportPrefix+own.Listener.Name)
		if err != nil {
			return err
		}
		if report.worksUnderLeader() {
			own = report
		}
	}

	own.usesLease = false
	own.Lease = uuid.Nil
	own.TTL = 0

	if d := own.Listener; d.StorePrefix != "" {
		leader, err := k.readStream(ctx, d.StorePrefix+d.Leader)
		if err != nil && !errors.Is(err, eventstore.ErrAccessDenied) { // the report alone will do, as for other stores
			return err
		}
		if leader.isStopped() && !own.hasOutlived(&leader) {
			own.leader = &leader
		}
	}

	*l = own
	return nil
}

// hasOutlived reports whether the listener has written its record after the lease in the record of leader had ended.
// The listener's own record then says more, such as why no instance can get the lease.
func (l *storedListener) hasOutlived(leader *storedListener) bool {
	return l.written.Sub(leader.written).Milliseconds() > leader.TTL
}

// deadlines returns the numbers in the report of a deadline, or nil if the record is that of a listener.
func (l *storedListener) deadlines() *checkpoints.Deadlines {
	if l.Listener == nil {
		return nil
	}
	return l.Listener.Deadlines
}

// maxDeadlineSilence is how old the last report of a deadline may be. Each replica writes one every CalmReportInterval,
// so this leaves the only replica about as long again for a restart.
const maxDeadlineSilence = 2 * checkpoints.CalmReportInterval

// checkDeadline judges a deadline by its last report, from whichever replica that is.
func (k *check) checkDeadline(ctx context.Context, l *storedListener) ListenerReport {
	counts := l.deadlines()
	r := ListenerReport{
		Item:     Item{Kind: Deadline, Name: l.Listener.Name, CheckpointStream: l.stream, Deadlines: counts},
		IsReport: true,
		Written:  l.written,
		stored:   *l,
	}
	k.checkFailures(ctx, &r, l.Listener)
	r.rankCauses()

	numbers := fmt.Sprintf("%d open, %d overdue, %d failing", counts.Open, counts.Overdue, counts.Failing)
	switch silence := time.Since(l.written); {
	case silence > maxDeadlineSilence:
		r.set(Stopped, true, "It was last seen %s ago, with %s; %s. %s", Age(silence), numbers, checkAlive, l.howToRetire())
	case counts.Failing > 0:
		r.set(Overdue, true, "%s; fix the cause of the error, and they will be decided.", numbers)
	case counts.Overdue > 0:
		r.set(Overdue, true, "%s; if that lasts, look for a decision that hangs or a server that is slow.", numbers)
	default:
		r.set(OK, false, "%d open, none overdue.", counts.Open)
	}
	return r
}
