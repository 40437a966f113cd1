package transport

import "hash/maphash"

// loneAppends has the appends that are the only pending ones of their streams. Most appends are, and a queue for each
// would make them slower. A stream gets a queue when a second call needs it, or when another stream has its slot. So a
// stream has a lone append or a queue, but never both.
type loneAppends struct {
	seed  maphash.Seed
	slots [4096]*Call
}

func (l *loneAppends) slot(name string) **Call {
	return &l.slots[maphash.String(l.seed, name)%uint64(len(l.slots))]
}

// addLone reports whether it has made c the lone append of a stream. It is called with mu held, as the other methods in
// this file are.
func (s *streams) addLone(c *Call, name string) bool {
	if s.queues[name] != nil {
		return false
	}
	slot := s.lone.slot(name)
	if *slot != nil {
		s.queueLone(name)
		return false
	}
	*slot, c.place.slot = c, slot
	s.replyTime.start(c, true)
	return true
}

// removeLone removes c if it is a lone append.
func (s *streams) removeLone(c *Call, succeeded bool) {
	if c.place.slot == nil {
		return
	}
	*c.place.slot, c.place.slot = nil, nil
	if succeeded {
		s.replyTime.stop(c)
	}
	s.replyTime.forget(c)
}

// queueLone moves the lone append of a stream into a queue, if there is one.
func (s *streams) queueLone(name string) {
	c := *s.lone.slot(name)
	if c == nil || queueName(c.Append.Stream) != name {
		return
	}
	*c.place.slot, c.place.slot = nil, nil
	q := s.queueOf(name)
	q.enter(c)
	q.activate(c, c.async.ctx != nil, false)
}

// queueAllLone moves all lone appends into queues.
func (s *streams) queueAllLone() {
	for _, c := range &s.lone.slots {
		if c != nil {
			s.queueLone(queueName(c.Append.Stream))
		}
	}
}
