package models

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// A state is what a release can leave behind. Its sample is in a directory with its name.
type state struct {
	name        string
	cfg         listener.Config
	needsTx     bool
	needsLeases bool
	// steps write the sample. Instances that still run after the last step are killed.
	steps []step
	// stored has patterns for checkpoints by their names. They prove that the sample is in the state.
	stored map[string]string
	// resume continues the sample.
	resume func(t *testing.T, s *service)
}

// onAll returns the configuration of a listener that follows the orders in $all.
func onAll(partitions int, policy listener.Policy) listener.Config {
	return listener.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Partitions: partitions, OnFailure: policy}
}

// onAllWithKey is onAll with a Config.Key.
func onAllWithKey(partitions int, policy listener.Policy) listener.Config {
	cfg := onAll(partitions, policy)
	cfg.Key = orderNumber
	return cfg
}

func orderNumber(e eventstore.ResolvedEvent) string { return e.StreamKey() }

// The listeners that are not just onAll.
var (
	holdingLinks = listener.Config{Stream: "$ce-order", OnFailure: listener.RetryThenHold(2)}
	// A key of more than 200 bytes is shortened, both in a held record and to find its partition.
	holdingLongKeys = listener.Config{
		Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Partitions: 4, OnFailure: listener.RetryThenHold(2),
		Key: func(e eventstore.ResolvedEvent) string { return strings.Repeat("k", 200) + e.Event.Stream },
	}
	reporting           = listener.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("order").Or("refund"), Report: true}
	reportingPartitions = listener.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Partitions: 4, Report: true}
	reportingPicked     = listener.Config{
		Stream: eventstore.AllStreams, Report: true,
		Pick: func(e eventstore.ResolvedEvent) bool { return strings.HasPrefix(e.Original().Stream, "order-") },
	}
	reportingLargeFilter = listener.Config{Stream: eventstore.AllStreams, Where: largeFilter(), Report: true}
)

// largeFilter returns a filter of more than 1 KiB, of which only the last category has events.
func largeFilter() eventstore.Filter {
	var categories []string
	for i := range 100 {
		categories = append(categories, fmt.Sprint("department", i))
	}
	return eventstore.Category("account").Or(categories...).Or("order")
}

// splitTag is in the checkpoint of a listener that has had one split.
const splitTag = ` with partitions 4 epochs 2-3 \(in use: do not clear\)`

// keyNote matches the rest of that checkpoint. Releases before c9b1ce90 do not record whether the listener has a
// Config.Key.
const keyNote = `(, default key|, own key)?$`

// states has all states. A round of events has one for each of the 8 orders.
var states = []state{
	{
		// A second release has applied two of the held events of order-1, and fails on the third.
		name: "held", cfg: onAll(0, listener.RetryThenHold(2)),
		steps: []step{
			rounds(5), start("1@order-1", "3@order-2"), await(34, listener.ErrHeld), stop,
			start("3@order-1", "3@order-2"), awaitHeld("3@order-1"), await(36, listener.ErrHeld), stop, rounds(1),
		},
		stored: map[string]string{name: ` held \d`},
		resume: resumeHeld("3@order-1", "3@order-2"),
	},
	{
		// The repair of a key was interrupted after one event, which the record of the checkpoint still lists.
		name: "held-repair", cfg: onAll(0, listener.RetryThenHold(2)), needsTx: true,
		steps: []step{
			rounds(5), start("1@order-1"), await(36, listener.ErrHeld), stop,
			startUntil(1), rounds(1),
		},
		stored: map[string]string{name: ` held \d+-0$`},
		resume: resumeWithTwoInstances,
	},
	{
		// The same after a second transaction, which had two events.
		name: "held-repair-many", cfg: onAll(0, listener.RetryThenHold(2)), needsTx: true,
		steps: []step{
			rounds(5), start("1@order-1"), await(36, listener.ErrHeld), stop,
			startUntil(2), rounds(1),
		},
		stored: map[string]string{name: ` held \d+-0-2$`},
		resume: resumeWithTwoInstances,
	},
	{
		name: "held-links", cfg: holdingLinks,
		steps:  holdTwoKeys,
		stored: map[string]string{name: `^after 39 held \d+$`},
		resume: resumeHeld("3@order-1", "3@order-2"),
	},
	{
		// One partition has inherited a held key from the whole listener, and another key was held after the split.
		name: "held-partitions", cfg: holdingLongKeys,
		steps: []step{
			partitions(0), rounds(4), start("3@order-1"), await(31, listener.ErrHeld), stop,
			partitions(4), rounds(1), start("3@order-1", "4@order-4"), await(37, listener.ErrHeld), stop, rounds(1),
		},
		stored: map[string]string{name: splitTag + keyNote, name + "/partition-2": ` held \d+ with epoch 3$`},
		resume: resumeHeld("3@order-1", "4@order-4"),
	},
	{
		// The partition of order-1 is stuck behind the others.
		name: "partitions", cfg: onAll(4, listener.RetryForever),
		steps: []step{
			partitions(0), rounds(2), start(), await(16, nil), stop,
			partitions(4), rounds(3), start("3@order-1"), awaitApplied(36), stop, rounds(1),
		},
		stored: map[string]string{name: splitTag + keyNote, name + "/partition-0": ` with epoch 3$`},
		resume: resumeWithTwoInstances,
	},
	{
		// The split is complete, but no partition has run yet.
		name: "partitions-new", cfg: onAll(4, listener.RetryForever), needsTx: true,
		steps:  []step{partitions(0), rounds(2), start(), await(16, nil), stop, partitions(4), rounds(1), startUntil(6)},
		stored: map[string]string{name: splitTag + keyNote, name + "/partition-0": ` with epoch 2$`},
		resume: resumeWithTwoInstances,
	},
	{
		// The split was interrupted after two partitions, so the listener is still whole.
		name: "partitions-half", cfg: onAll(4, listener.RetryForever), needsTx: true,
		steps:  []step{partitions(0), rounds(2), start(), await(16, nil), stop, partitions(4), rounds(1), startUntil(3)},
		stored: map[string]string{name: `^after C:\d+/P:\d+$`, name + "/partition-1": ` with epoch 2$`},
		resume: resumeWithTwoInstances,
	},
	{
		// Two instances were killed, so they still have their memberships and leases.
		name: "seats", cfg: onAll(4, listener.RetryForever), needsLeases: true,
		steps:  []step{rounds(2), start(), start(), await(16, nil), awaitShares, rounds(2), await(32, nil)},
		stored: map[string]string{name + "/instance-0": `"partitions":\[\d,\d\]`, name + "/instance-1": `"partitions":\[\d,\d\]`},
		resume: resumeWithTwoInstances,
	},
	{
		// The process of Reset has crashed in its last transaction.
		name: "reset", cfg: onAll(4, listener.RetryForever), needsTx: true,
		steps:  []step{rounds(3), start(), await(24, nil), stop, crashReset(11), rounds(1)},
		stored: map[string]string{name: splitTag + `, reset 2` + keyNote, name + "/partition-3": ` with epoch 4$`},
		resume: resumeReset,
	},
	{
		// It has crashed after it had stopped two of the partitions.
		name: "reset-half", cfg: onAll(4, listener.RetryForever), needsTx: true,
		steps:  []step{rounds(3), start(), await(24, nil), stop, crashReset(4), rounds(1)},
		stored: map[string]string{name: splitTag + `, reset 1` + keyNote, name + "/partition-1": ` with epoch 4$`, name + "/partition-2": ` with epoch 3$`},
		resume: resumeReset,
	},
	{
		// Reset has returned an error at that point, so the partitions continue without another call.
		name: "reset-failed", cfg: onAll(4, listener.RetryForever), needsTx: true,
		steps:  []step{rounds(3), start(), await(24, nil), stop, failReset(4), rounds(1)},
		stored: map[string]string{name: ` epochs 2-4 `, name + "/partition-1": ` with epoch 4$`, name + "/partition-2": ` with epoch 3$`},
		resume: resumeWithTwoInstances,
	},
	{
		// Two events were skipped. A rebuild has invalidated their records, applied the first, and skipped the second
		// again.
		name: "void", cfg: onAll(0, listener.RetryThenSkip(2)), steps: skipAndRebuild,
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeObsolete(3),
	},
	{
		name: "void-partitions", cfg: onAll(4, listener.RetryThenSkip(2)), steps: skipAndRebuild,
		stored: map[string]string{name: ` with partitions 4 `},
		resume: resumeObsolete(3),
	},
	{
		// An instance was killed after it had reported that it is stuck.
		name: "reports", cfg: reporting, needsTx: true,
		steps:  []step{rounds(3), start("1@order-1"), awaitReport(`"stuck":"1@order-1"`)},
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeReports,
	},

	// The samples of the following states begin with c9b1ce90.
	{
		// The report also has the number of partitions.
		name: "reports-partitions", cfg: reportingPartitions, needsTx: true,
		steps:  []step{rounds(3), start("1@order-1"), awaitApplied(20), awaitReport(`"stuck":"1@order-1"`), awaitReport(`"partitions":4`)},
		stored: map[string]string{name: splitTag + keyNote},
		resume: resumeReports,
	},
	{
		// The checkpoint records whether the listener was split with a Config.Key.
		name: "key-default-partitions", cfg: onAll(4, listener.RetryForever), steps: handleTwoRounds,
		stored: map[string]string{name: splitTag + `, default key$`},
		resume: refuseKey(orderNumber, resumeWithTwoInstances),
	},
	{
		name: "key-own-partitions", cfg: onAllWithKey(4, listener.RetryForever), steps: handleTwoRounds,
		stored: map[string]string{name: splitTag + `, own key$`},
		resume: refuseKey(nil, resumeWithTwoInstances),
	},
	{
		// Without partitions, only the records of the held events have that note.
		name: "key-default-held", cfg: onAll(0, listener.RetryThenHold(2)), steps: holdTwoKeys,
		stored: map[string]string{name: ` held \d+$`},
		resume: refuseKey(orderNumber, resumeHeld("3@order-1", "3@order-2")),
	},
	{
		name: "key-own-held", cfg: onAllWithKey(0, listener.RetryThenHold(2)), steps: holdTwoKeys,
		stored: map[string]string{name: ` held \d+$`},
		resume: refuseKey(nil, resumeHeld("3@order-1", "3@order-2")),
	},
	{
		// A skipped event was truncated, and its replay has failed. So its new record is not a link.
		name: "removed", cfg: onAll(0, listener.RetryThenSkip(2)),
		steps:  []step{rounds(3), start("0@order-1"), await(23, nil), stop, truncate("order-1", 1), replay(removedEvent)},
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeRemoved,
	},
	{
		// A record from another server seemed to be ahead of the checkpoint. The listener has found that its event is not, and has
		// recorded it again before it invalidated the first record.
		name: "void-moved", cfg: onAll(0, listener.RetryThenSkip(2)),
		steps: []step{
			onFailure(listener.RetryThenPark(2, "elsewhere")), rounds(3), start("2@order-2"), await(23, nil), stop, moveRecord("elsewhere"),
			onFailure(listener.RetryThenSkip(2)), rounds(1), start(), await(31, nil), stop,
		},
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeObsolete(2),
	},
	{
		// Each restart of the server has left an epoch record: before the checkpoint, after it, and at the end of the log.
		name: "restarted", cfg: onAll(0, listener.RetryForever),
		steps:  []step{rounds(1), restartServer, rounds(1), start(), await(16, nil), stop, restartServer, rounds(1), restartServer},
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeWithTwoInstances,
	},
	{
		// Two instances were killed after two minutes without the event store. The first membership record also has the
		// checksum of all.
		name: "seats-strained", cfg: onAll(4, listener.RetryForever), needsTx: true, needsLeases: true,
		steps:  []step{rounds(2), start(), start(), await(16, nil), awaitShares, stopServer, awaitMembers(`"strain":2`)},
		stored: map[string]string{name + "/instance-0": `"strain":2,"view":"[0-9a-f]{16}"`, name + "/instance-1": `"strain":2`},
		resume: resumeWithTwoInstances,
	},

	// The samples of the following states begin with 5b6692f7.
	{
		// An instance was killed while it was idle. Its report promises to pass the events that Pick leaves out.
		name: "reports-pick", cfg: reportingPicked, needsTx: true, steps: killWhenIdle(`"picks":true,"reportsLeftOut":true`),
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeWithTwoInstances,
	},
	{
		// The same with a filter that is too large for the record of a checkpoint. The report has all of it.
		name: "reports-large-filter", cfg: reportingLargeFilter, needsTx: true, steps: killWhenIdle(`"department99"`),
		stored: map[string]string{name: `^after C:\d+/P:\d+$`},
		resume: resumeWithTwoInstances,
	},
	{
		// An instance was killed before it had caught up with its share. That is unhealthy, although it was never
		// overloaded.
		name: "seats-behind", cfg: onAll(4, listener.RetryForever), needsTx: true, needsLeases: true,
		steps:  []step{rounds(3), ageEvents, start("1@order-1"), awaitApplied(20), awaitMember(`"handled":20,"strain":1`)},
		stored: map[string]string{name + "/instance-0": `"handled":20,"strain":1`},
		resume: resumeWithTwoInstances,
	},
	{
		// An instance was killed after it had caught up. Its membership record also counts the event that it has
		// skipped.
		name: "seats-skipped", cfg: onAll(4, listener.RetryThenSkip(2)), needsTx: true, needsLeases: true,
		steps:  []step{rounds(3), start("2@order-2"), await(23, nil), awaitMember(`"handled":24,"view"`)},
		stored: map[string]string{name + "/instance-0": `"handled":24,"view"`},
		resume: resumeObsolete(1),
	},
}

// killWhenIdle kills an instance once it has caught up and its report contains a string. Afterwards, a round of events waits for it,
// followed by an event that it would leave out.
func killWhenIdle(reported string) []step {
	return []step{
		rounds(2), start(), await(16, nil), awaitReport(`"state":"caught up"`), awaitReport(reported),
		restartServer, rounds(1), appendTo("refund-1"),
	}
}

var handleTwoRounds = []step{rounds(2), start(), await(16, nil), stop, rounds(1)}

var holdTwoKeys = []step{rounds(5), start("3@order-1", "3@order-2"), await(36, listener.ErrHeld), stop, rounds(1)}

var skipAndRebuild = []step{
	rounds(3), start("1@order-1", "2@order-2"), await(22, nil), stop,
	reset, start("2@order-2"), await(23, nil), stop,
}

// fits reports whether a listener with this model can get into the state.
func (st *state) fits(m Model) bool {
	_, hasTx := m.(transactional)
	_, hasLeases := m.Checkpoints().(listener.Leaser)
	lacksTx := st.needsTx && !hasTx
	lacksLeases := st.needsLeases && !hasLeases
	return !lacksTx && !lacksLeases
}

// checkStored compares the checkpoints of a model with the patterns of the state.
func (st *state) checkStored(ctx context.Context, m Model) error {
	for checkpoint, pattern := range st.stored {
		at, err := m.Checkpoints().Load(ctx, checkpoint)
		if err != nil {
			return err
		}
		if !regexp.MustCompile(pattern).MatchString(at.String()) {
			return fmt.Errorf("the checkpoint %s is %q, want a match of %s", checkpoint, at, pattern)
		}
	}
	return nil
}
