package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const tripTime = time.Millisecond

// idStorage is a storage in memory whose calls take tripTime. An event's metadata is its request ID.
type idStorage struct {
	mu      sync.Mutex
	events  map[string][]*eventstore.Event
	first   map[string]int64 // the events before this number are deleted
	reads   int
	twice   []string // the IDs that were appended while an event that counts had them
	reading int
	most    int // the highest value of reading
}

func newIDStorage() *idStorage {
	return &idStorage{events: make(map[string][]*eventstore.Event), first: make(map[string]int64)}
}

func (s *idStorage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	s.mu.Lock()
	s.reads++
	s.reading++
	s.most = max(s.most, s.reading)
	s.mu.Unlock()
	err := trip(ctx)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading--
	length := int64(len(s.events[stream]))
	from = min(max(from, s.first[stream]), length)
	end := min(from+int64(count), length)
	page := eventstore.Page{Last: length - 1, End: end == length, Next: eventstore.At(end)}
	for _, e := range s.events[stream][from:end] {
		page.Events = append(page.Events, eventstore.ResolvedEvent{Event: e})
	}
	return page, err
}

func (s *idStorage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if err := trip(ctx); err != nil {
		return eventstore.WriteResult{}, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if int(expected) != len(s.events[stream])-1 {
		return eventstore.WriteResult{}, eventstore.ErrWrongExpectedVersion
	}
	for _, e := range events {
		if s.counts(stream, string(e.Metadata), int64(expected)) {
			s.twice = append(s.twice, string(e.Metadata))
		}
		s.push(stream, e)
	}
	return eventstore.WriteResult{Last: eventstore.ExpectedVersion(len(s.events[stream]) - 1)}, nil
}

func trip(ctx context.Context) error {
	select {
	case <-time.After(tripTime):
		return nil
	case <-ctx.Done():
		return pause.ContextError(ctx, nil)
	}
}

// counts reports whether an event up to last has an ID, and is neither deleted nor followed by a tombstone.
func (s *idStorage) counts(stream, id string, last int64) bool {
	for n := last; n >= s.first[stream] && s.events[stream][n].Type != tombstone.Type; n-- {
		if string(s.events[stream][n].Metadata) == id {
			return true
		}
	}
	return false
}

func (s *idStorage) push(stream string, e eventstore.EventData) {
	number := int64(len(s.events[stream]))
	s.events[stream] = append(s.events[stream], &eventstore.Event{Number: number, ID: e.ID, Type: e.Type, Data: e.Data, Metadata: e.Metadata})
}

// fill appends an event for each number up to count, with the ID "old" and that number.
func (s *idStorage) fill(stream string, count int, data []byte) {
	for i := range count {
		s.push(stream, eventstore.EventData{ID: uuid.New(), Data: data, Metadata: fmt.Append(nil, "old", i)})
	}
}

// replica is a process that stores requests.
type replica struct{ Engine[struct{}] }

func newReplica(storage Storage, cacheBytes int) *replica {
	r := new(replica)
	r.Streams = NewStreams(storage)
	r.Requests = NewRequestsFunc(func(e *eventstore.Event) string { return string(e.Metadata) }, cacheBytes)
	return r
}

// store appends count events with the ID of a request. For a repeat, it returns the events of the original instead.
func (r *replica) store(ctx context.Context, request Request[struct{}], count int) (earlier *Earlier, err error) {
	if request.Once {
		if earlier, _, err = r.Requests.Search(ctx, r.Streams, request.Stream, request.ID); earlier != nil || err != nil {
			return earlier, err
		}
	}

	request.Decide = func(ctx context.Context, t *Turn[struct{}]) (events []eventstore.EventData, _ error) {
		earlier = nil
		if e, found, err := t.Repeated(t.ShareReads(ctx)); found || err != nil {
			earlier = &e
			return nil, err
		}
		for range count {
			events = append(events, eventstore.EventData{ID: uuid.New(), Metadata: []byte(request.ID)})
		}
		return events, nil
	}
	_, err = r.Do(ctx, request)
	return earlier, err
}

func withID(id string) Request[struct{}] { return Request[struct{}]{Stream: "s", ID: id} }

// Replicas with tiny caches and short deadlines repeat each other's requests. Odd seeds also delete events, and even
// seeds have a hash with many collisions.
func TestRandomRequestsAreStoredOnce(t *testing.T) {
	for seed := range uint64(testenv.ByLane(12, 200)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runRandomRequests(t, seed) })
		})
	}
}

func runRandomRequests(t *testing.T, seed uint64) {
	storage, streams, deletes := newIDStorage(), []string{"a", "b", "c"}, seed%2 == 1
	storage.fill("a", 5*PageSize+int(seed%3), nil)
	storage.fill("b", PageSize+int(seed%3), nil)

	var replicas []*replica
	for _, cacheBytes := range []int{1, 8000, DefaultCacheBytes} {
		r := newReplica(storage, cacheBytes)
		if !deletes {
			r.Requests.hash = func(id string) uint64 { return hashID(id) % 1024 }
		}
		replicas = append(replicas, r)
	}

	var workers sync.WaitGroup
	var stored, repeated int // guarded by storage.mu
	for worker := range uint64(6) {
		random := rand.New(rand.NewPCG(seed, worker))
		workers.Go(func() {
			for range 40 {
				request := Request[struct{}]{Stream: streams[random.IntN(3)], Once: random.IntN(3) == 0}
				request.ID = []string{fmt.Sprint("new", random.IntN(30)), fmt.Sprint("old", random.IntN(6*PageSize))}[random.IntN(2)]
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+random.IntN(40))*tripTime+tripTime/2)
				earlier, err := replicas[random.IntN(3)].store(ctx, request, 1+random.IntN(3))
				cancel()

				storage.mu.Lock()
				events := storage.events[request.Stream]
				hasID := func(e *eventstore.Event) bool { return string(e.Metadata) == request.ID }
				switch {
				case err != nil:
					isRefused := deletes && request.Once && errors.Is(err, ErrTruncated)
					assert.True(t, isRefused || errors.Is(err, context.DeadlineExceeded), "%v", err)
				case earlier == nil:
					stored++
					assert.True(t, slices.ContainsFunc(events, hasID), request.ID)
				case deletes:
					repeated++
					assert.True(t, hasID(events[earlier.First]) && hasID(events[earlier.Last]), request.ID)
				default:
					repeated++
					others := slices.DeleteFunc(slices.Clone(events), hasID)
					assert.EqualValues(t, slices.IndexFunc(events, hasID), earlier.First, request.ID)
					assert.EqualValues(t, len(events)-len(others), earlier.Last+1-earlier.First, request.ID)
				}

				if first := storage.first[request.Stream]; deletes && random.IntN(30) == 0 {
					storage.first[request.Stream] += random.Int64N(int64(len(events)) - first + 1)
				} else if deletes && random.IntN(60) == 0 {
					storage.push(request.Stream, eventstore.EventData{ID: uuid.New(), Type: tombstone.Type})
				}
				storage.mu.Unlock()
			}
		})
	}
	workers.Wait()
	time.Sleep(time.Minute) // a shared append outlasts its callers

	require.Empty(t, storage.twice)
	require.NotZero(t, stored)
	require.NotZero(t, repeated)
}
