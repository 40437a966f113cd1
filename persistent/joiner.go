package persistent

import (
	"math"
	"time"

	"github.com/goeventstore/eventstore/internal/app/resubscribe"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// lastOfDeletedStream is the last event number of a hard-deleted stream.
	lastOfDeletedStream = math.MaxInt64

	// A join is dead if the stream is hard-deleted and the server drops the subscription within deadJoinTime of the
	// confirmation. After maxDeadJoins in a row, the subscription ends.
	deadJoinTime = 10 * time.Second
	maxDeadJoins = 3
)

// joiner remembers the attempts to join a group. It decides how long an attempt may take, which problems are news to
// the program, and when joining again is pointless.
type joiner struct {
	retries pause.Retries      // the backoff between attempts
	policy  resubscribe.Policy // which server errors are temporary

	// Since the last membership ended:
	joiningFor        time.Duration // the total time of all attempts, over all calls of Recv
	reportedNotJoined bool

	// From the last confirmation:
	wasJoined     bool // there has been a confirmation
	joinedAt      time.Time
	streamDeleted bool // the stream is hard-deleted
	streamMissing bool // the stream did not exist yet

	deadJoins int // in a row
}

// attemptTimeout returns how long the next attempt may take before NoticeNotJoined is due. There is no timeout for the
// first join, or once the notice was sent.
func (j *joiner) attemptTimeout(stallAfter time.Duration) (timeout time.Duration, ok bool) {
	if !j.wasJoined || j.reportedNotJoined {
		return 0, false
	}
	return stallAfter - j.joiningFor, true
}

// recordAttempt counts the time of an attempt, including its backoff, toward NoticeNotJoined.
func (j *joiner) recordAttempt(took time.Duration) { j.joiningFor += took }

// recordNotJoined records that a rejoin has stalled or was rejected, and reports whether that is the first time since
// the last confirmation.
func (j *joiner) recordNotJoined() (isNew bool) {
	isNew = !j.reportedNotJoined
	j.reportedNotJoined = true
	return isNew
}

// recordConfirmation records a successful attempt. lastEvent is the stream's last event number in the confirmation.
func (j *joiner) recordConfirmation(now time.Time, lastEvent int64) {
	j.wasJoined = true
	j.joinedAt = now
	j.streamDeleted = lastEvent == lastOfDeletedStream
	j.reportedNotJoined = false

	j.retries.RecordConfirmation()
	j.policy.Reset()
}

// checkForMissingStream reports whether a confirmation says that the stream has never had an event, and the
// confirmation before did not say so. It remembers the answer, so call it once for each confirmation.
func (j *joiner) checkForMissingStream(lastEvent int64) (isNewlyMissing bool) {
	wasMissing := j.streamMissing
	j.streamMissing = lastEvent < 0
	return j.streamMissing && !wasMissing
}

// recordMessage records that the group has delivered a message, which proves that it works.
func (j *joiner) recordMessage() {
	j.deadJoins = 0
	j.retries.Reset()
}

// restartTimeout restarts the time toward NoticeNotJoined, because a membership has ended.
func (j *joiner) restartTimeout() { j.joiningFor = 0 }

// checkForDeadGroup counts a drop for which the server gave no reason, and reports whether the group will never deliver
// a message again.
//
// Servers from 21.6 on stop a group when they cannot read its stream because it is hard-deleted. They still confirm
// each attempt to join, and drop the client right afterwards. Other drops look the same, such as after an update of the
// group, so a single drop proves nothing.
func (j *joiner) checkForDeadGroup(now time.Time) (isGroupDead bool) {
	if !j.streamDeleted || now.Sub(j.joinedAt) > deadJoinTime {
		j.deadJoins = 0
		return false
	}

	j.deadJoins++
	return j.deadJoins == maxDeadJoins
}
