// Package contend has the code that all contenders share. It reads the task, warms up, measures the time, the CPU time
// and the allocations of the process, and prints the result. It is a separate module without dependencies, so that it
// does not change the versions of the dependencies of a contender.
package contend

import (
	"encoding/binary"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Task describes a run. A contender reads it from its standard input as JSON.
type Task struct {
	Contender      string
	Addr           string // host:port, or with GRPC a whole connection string
	User, Password string
	Stream         string

	// With Group the contender acknowledges the messages of a group. With Read it reads a stream. Without both it
	// appends events.
	Group    string // name of the group of Stream
	Read     bool
	Owned    bool // for reads: the events stay valid
	Async    bool // for appends: one caller with InFlight pending appends, instead of InFlight callers
	Apart    bool // for appends over gRPC: each caller has a stream of its own; see Streams
	Encode   bool // for appends: the contender encodes the value of Payload each time
	InFlight int  // for a group: the window
	Size     int  // bytes of data in each event
	Events   int  // number of events in the stream, which are read or delivered again and again
	Page     int  // events in a page, or 0 for the default

	GRPC      bool
	CatchUp   bool          // for reads: with a subscription from the start
	All       bool          // for CatchUp: the subscription is to $all
	After     int64         // for All: the position of an event just before those of Stream
	Filtered  bool          // for All: its filter is the prefix Stream
	Others    int           // for All: how many events of another stream are before each of Stream
	RoundTrip time.Duration // the latency of the network

	// NewConnection gives each step a new client. Otherwise the warm-up has already grown the windows of HTTP/2.
	NewConnection bool

	Warm, Run time.Duration // the time to warm up, and the time to measure
	Count     int64         // if not 0: the number of appends, messages or reads of the stream, instead of a time
	Most      int64         // if not 0: the highest number of operations within the time, a fifth of them to warm up
	Profile   string        // file for a CPU profile of the measured part, or empty
}

// Streams returns the stream of each caller that appends.
func (t *Task) Streams() []string {
	streams := make([]string, t.InFlight)
	for i := range streams {
		streams[i] = t.Stream
		if t.Apart {
			streams[i] += "-" + strconv.Itoa(i)
		}
	}
	return streams
}

// EventType is the type of all events.
const EventType = "happened"

// Result is the result of a run. A contender prints it to its standard output as JSON. An operation is an append, or an
// event that was received.
type Result struct {
	Warm    int64 // operations while warming up
	Ops     int64
	Elapsed time.Duration
	Cost    Cost
	P50     time.Duration // the median time of an append, with one in flight
}

// Cost is what a process has used since its start, or during a period.
type Cost struct {
	CPU           time.Duration // user and system
	Allocs, Bytes uint64
}

// Load is a connected contender. Run works while turn.Next returns true. It returns the number of operations after it
// has received and checked all replies.
type Load interface {
	Run(turn *Turn) (ops int64, err error)
	Close() error
}

// Turn limits one call of Load.Run, and collects the times of single appends.
type Turn struct {
	over  atomic.Bool
	began atomic.Bool // Next was called
	count bool        // left is the number of steps
	left  atomic.Int64
	times []time.Duration // of appends, with one in flight
}

// newTurn returns a turn with at most this number of steps, or without a limit for 0.
func newTurn(most int64) *Turn {
	t := &Turn{count: most > 0}
	t.left.Store(most)
	return t
}

// Next reports whether to make another step: an append, a message, or a read of the whole stream. It is safe for
// concurrent use. The first step is always allowed, because on a busy machine the time can be over before it.
func (t *Turn) Next() bool {
	first := !t.began.Load() && !t.began.Swap(true)
	return (first || !t.over.Load()) && (!t.count || t.left.Add(-1) >= 0)
}

// Took records the time of one append, for loads with one in flight. It ignores further times when its memory is full.
func (t *Turn) Took(d time.Duration) {
	if len(t.times) < cap(t.times) {
		t.times = append(t.times, d)
	}
}

// Callers runs a caller for each of streams, which makes one append after the other. It returns the number of appends.
func (t *Turn) Callers(streams []string, appendOne func(stream string) error) (ops int64, err error) {
	n := len(streams)
	done, failed := make([]int64, n), make([]error, n)
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() { done[i], failed[i] = t.caller(streams[i], n == 1, appendOne) })
	}
	group.Wait()
	for _, count := range done {
		ops += count
	}
	return ops, errors.Join(failed...)
}

func (t *Turn) caller(stream string, timed bool, appendOne func(stream string) error) (ops int64, err error) {
	for ; t.Next(); ops++ {
		var start time.Time
		if timed {
			start = time.Now()
		}
		err := appendOne(stream)
		if err != nil {
			return ops, err
		}
		if timed {
			t.Took(time.Since(start))
		}
	}
	return ops, nil
}

// GRPCTarget returns the connection string for the HTTP port of a server without TLS and users.
func GRPCTarget(addr string) string { return "kurrentdb://" + addr + "?tls=false" }

// Payload returns what a contender appends, as a value and as JSON of this size.
func Payload(size int) (value any, data []byte) {
	text := strings.Repeat("x", size-len(`""`))
	return text, []byte(`"` + text + `"`)
}

// Data returns the data of the event with this number, in a stream that a contender reads.
func Data(number int64, size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = 'x'
	}
	binary.LittleEndian.PutUint64(b, uint64(number))
	return b
}

// Check reports whether an event has the expected number, and the data that Data returns.
func Check(want, number int64, data []byte, size int) bool {
	return number == want && len(data) == size && binary.LittleEndian.Uint64(data) == uint64(want)
}
