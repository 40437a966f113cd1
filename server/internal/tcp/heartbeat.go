package tcp

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// These heartbeat timings match those that EventStoreDB uses for client connections.
const (
	heartbeatInterval = 2000 * time.Millisecond
	heartbeatTimeout  = 1000 * time.Millisecond
)

// firstFrameDeadline is how long a client may take to send its first complete frame. Without it, a client that sends
// single bytes would pass every heartbeat check.
const firstFrameDeadline = time.Minute

var (
	errNoHeartbeat  = errors.New("the client did not reply to a heartbeat")
	errNoFirstFrame = errors.New("the client sent no complete frame")
)

// watchHeartbeats detects dead clients. It sends a heartbeat request to a silent client, and closes the connection if
// nothing arrives within a second. Any received byte counts as a reply.
func (c *session) watchHeartbeats() {
	// Start lastReads at 1, so that a client that never sends anything looks silent at the first check. The read
	// counter becomes 1 as soon as we begin to wait for data.
	w := heartbeatWatch{session: c, started: time.Now(), lastReads: 1}
	w.timer = time.NewTimer(heartbeatInterval)
	defer w.timer.Stop()

	if c.server.dialect.Generation >= core.Generation20 {
		w.checkRegularly()
	} else {
		w.check()
	}
}

// heartbeatWatch holds the state of the goroutine that monitors a connection's heartbeats.
type heartbeatWatch struct {
	*session
	started      time.Time
	timer        *time.Timer
	lastReads    uint64 // the session's read counter at the last check
	requestsSent uint64 // counts the heartbeat requests sent
	lastRequests uint64 // the session's request counter at the last check
}

// next sleeps until the next heartbeat check is due. It returns false if the session has closed.
func (w *heartbeatWatch) next() bool {
	select {
	case <-w.timer.C:
	case <-w.stop:
		return false
	}

	if served := w.requests.Load(); served != w.lastRequests {
		w.lastRequests = served
		w.idleSince.Store(time.Now().UnixNano())
	}

	if !w.gotFrame.Load() && time.Since(w.started) >= firstFrameDeadline {
		w.end(errNoFirstFrame)
		return false
	}
	return true
}

// silent reports whether the client has sent nothing since the last check, given the session's current read counter.
// That is only certain if one socket read has been blocked the whole time. While the read goroutine is busy with a
// request, data from the client may be waiting in the socket.
func (w *heartbeatWatch) silent(reads uint64) bool {
	return reads == w.lastReads && reads%2 == 1 && !w.server.node.Paused()
}

// sendRequest sends a heartbeat request. If the request cannot be queued, it closes the session and returns false.
func (w *heartbeatWatch) sendRequest() bool {
	w.requestsSent++
	err := w.out.sendUrgent(messages.HeartbeatRequest, heartbeatID(w.requestsSent))
	if err != nil {
		w.end(err)
	}
	return err == nil
}

// check runs the heartbeat loop of EventStoreDB 5.0 and earlier. It checks for silence every 2 seconds, and allows 1
// second for the answer to a heartbeat request. An idle client gets its first request 2 to 4 seconds after its last
// byte, and then one every 3 seconds as long as it answers.
func (w *heartbeatWatch) check() {
	waiting := false
	for w.next() {
		reads := w.reads.Load()
		switch {
		case !w.silent(reads):
			w.lastReads = reads
			waiting = false
			w.timer.Reset(heartbeatInterval)
		case waiting:
			w.end(errNoHeartbeat)
			return
		case !w.sendRequest():
			return
		default:
			waiting = true
			w.timer.Reset(heartbeatTimeout)
		}
	}
}

// checkRegularly runs the heartbeat loop of EventStoreDB 20.6 and later, which checks for silence every 2 seconds. An
// idle client gets a heartbeat request at every second check, because its answer counts as activity at the next one.
func (w *heartbeatWatch) checkRegularly() {
	var written uint64 // the session's write counter at the last check
	for w.next() {
		reads, sent := w.reads.Load(), w.writes.Load()
		silent := w.silent(reads)

		// Send a heartbeat request if either side has sent nothing since the last check. The client has to answer only
		// if it was the silent one.
		if (silent || sent == written) && !w.sendRequest() {
			return
		}
		w.lastReads = reads
		written = sent
		if !silent {
			w.timer.Reset(heartbeatInterval)
			continue
		}

		w.timer.Reset(heartbeatTimeout)
		if !w.next() {
			return
		}
		if w.silent(w.reads.Load()) {
			w.end(errNoHeartbeat)
			return
		}
		w.timer.Reset(heartbeatInterval - heartbeatTimeout)
	}
}

// heartbeatID returns the correlation ID for the nth heartbeat request. Any nonzero ID would do.
func heartbeatID(n uint64) messages.ID {
	var id messages.ID
	binary.BigEndian.PutUint64(id[8:], n)
	return id
}
