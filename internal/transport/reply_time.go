package transport

import "time"

// replyTime estimates how long the reply to a small append takes. This includes the network, the disk of the server and
// replication. It measures one request at a time, so that most appends do not read the clock.
type replyTime struct {
	estimate time.Duration // begins as the round trip of the handshake
	request  *Call         // the one that is measured, or nil
	sentAt   time.Time
	mayRaise bool // the request is small and the only one for its stream. Others can only lower the estimate
}

// start measures a request, unless another one is being measured.
func (r *replyTime) start(c *Call, queueWasEmpty bool) {
	if r.request == nil {
		r.request, r.sentAt, r.mayRaise = c, time.Now(), queueWasEmpty && c.size < pipelinedBatch
	}
}

// stop is called when a request has succeeded.
func (r *replyTime) stop(c *Call) {
	if r.request != c || c.lastFailure() != nil {
		return
	}
	if took := time.Since(r.sentAt); r.mayRaise || took < r.estimate {
		r.estimate = took
	}
}

// forget is called when a request is not active any more.
func (r *replyTime) forget(c *Call) {
	if r.request == c {
		r.request = nil
	}
}
