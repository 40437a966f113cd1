package transport

import "hash/maphash"

// loneAppends is a hash table of the appends that are the only pending ones of their streams. Most appends are, and a
// queue or a map entry for each would make them slower. A stream gets a queue when a second call needs it. So a stream
// has a lone append or a queue, but never both.
type loneAppends struct {
	seed    maphash.Seed
	buckets [2048]appendList
}

// find returns the bucket for a queue name, and the lone append with this name or nil.
func (l *loneAppends) find(name string) (*appendList, *Call) {
	bucket := &l.buckets[maphash.String(l.seed, name)%uint64(len(l.buckets))]
	for c := range bucket.all {
		if queueName(c.Append.Stream) == name {
			return bucket, c
		}
	}
	return bucket, nil
}

// addLone reports whether it has made c the lone append of a stream. It is called with mu held, as the other methods in
// this file are.
func (s *streams) addLone(c *Call, name string) bool {
	if s.queues[name] != nil {
		return false
	}
	bucket, earlier := s.lone.find(name)
	if earlier != nil {
		s.moveToQueue(earlier)
		return false
	}
	bucket.push(c)
	s.replyTime.start(c, true)
	return true
}

// removeLone is called for a call that is not in a queue. It removes the call if it is a lone append.
func (s *streams) removeLone(c *Call, succeeded bool) {
	if c.place.list == nil {
		return
	}
	c.place.list.remove(c)
	if succeeded {
		s.replyTime.stop(c)
	}
	s.replyTime.forget(c)
}

// queueLone moves the lone append of a stream into a queue, if there is one.
func (s *streams) queueLone(name string) {
	if _, c := s.lone.find(name); c != nil {
		s.moveToQueue(c)
	}
}

// queueAllLone moves all lone appends into queues.
func (s *streams) queueAllLone() {
	for i := range s.lone.buckets {
		for c := range s.lone.buckets[i].all {
			s.moveToQueue(c)
		}
	}
}

// moveToQueue makes a lone append the active request of a new queue.
func (s *streams) moveToQueue(c *Call) {
	c.place.list.remove(c)
	q := s.queueOf(queueName(c.Append.Stream))
	q.enter(c)
	q.activate(c, c.async.ctx != nil, false)
}
