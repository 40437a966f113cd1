package engine

import (
	"context"
	"errors"
)

// This file has what Request.Once needs: Requests that know every ID of a stream. They cover the events from number 0 to their mark
// without a gap, and an append expects that mark. So an ID that they lack is not in the stream when the append succeeds.

// NewAllRequests returns Requests that never miss a request. If they need deleted events, the error is ErrTruncated.
func NewAllRequests(key string, cacheBytes int) *Requests {
	r := NewRequests(key, 0, cacheBytes)
	r.allowsGaps = false
	return r
}

var errMayBeRepeat = errors.New("so Once cannot tell whether this call is a repeat: " +
	"remove the stream's limit if no scavenge has run since, or else pass the same ID to RequestID for this stream and do not replay its causes")

// RaiseLimit makes the memory limit at least cacheBytes.
func (r *Requests) RaiseLimit(cacheBytes int) {
	r.cache.mu.Lock()
	defer r.cache.mu.Unlock()
	r.cache.MaxBytes = max(r.cache.MaxBytes, cacheBytes)
}

// IsCached reports whether a recent call has searched a stream.
func (r *Requests) IsCached(stream string) bool { return r.cache.Get(stream) != nil }

// Search makes the first, long read of a stream, or continues one that was interrupted. It is called before Engine.Do, because in its
// turn all other callers for the stream would wait. It returns the events of an ID if it has read the stream and found them. Otherwise
// Turn.Repeated has the answer.
func (r *Requests) Search(ctx context.Context, streams *Streams, stream, id string) (earlier *Earlier, err error) {
	_, err = r.cache.Load(ctx, stream, func(known *index) (*index, error) {
		// An empty stream is always read again. Another process may have stored the ID since, and if the stream was then soft-deleted,
		// it still accepts an append with NoStream.
		if known != nil && known.Last >= 0 && !known.wasInterrupted {
			return known, nil
		}
		in, err := r.read(ctx, streams, stream, known, r.window)
		if err != nil {
			return nil, err
		}
		events, isFound := in.find(id)
		if isFound {
			earlier = &events
		}
		return in, nil
	})
	return earlier, err
}
