package chaos_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// client has the methods of the real client that these tests use. The clients that are broken on purpose have them
// too.
type client interface {
	Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) (eventstore.WriteResult, error)
	AppendAsync(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) *eventstore.PendingWrite
	ReadAll(ctx context.Context, from eventstore.Checkpoint, opts ...eventstore.ReadOption) iter.Seq2[eventstore.ResolvedEvent, error]
	TruncateBefore(ctx context.Context, stream string, number int64, opts ...eventstore.CallOption) error
	Delete(ctx context.Context, stream string, expected eventstore.ExpectedVersion, opts ...eventstore.CallOption) (eventstore.WriteResult, error)
	ReadStream(ctx context.Context, stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) iter.Seq2[eventstore.ResolvedEvent, error]
	ReadPage(ctx context.Context, stream string, from eventstore.Checkpoint, count int, opts ...eventstore.ReadOption) (eventstore.Page, error)
	ReadEvent(ctx context.Context, stream string, at eventstore.Checkpoint, opts ...eventstore.ReadOption) (eventstore.ResolvedEvent, error)
}

// labelled returns events whose data is a label. The tests identify events by their labels, because a broken client
// changes the ids.
func labelled(labels []string) []eventstore.EventData {
	all := make([]eventstore.EventData, len(labels))
	for i, label := range labels {
		all[i] = eventstore.EventData{ID: uuid.New(), Type: "happened", Data: []byte(label)}
	}
	return all
}

// label returns the label of an event. If the event does not have the expected number, label returns a string that is
// not a label.
func label(e eventstore.ResolvedEvent, number int64) string {
	if got := e.Original().Number; got != number {
		return fmt.Sprintf("%s with number %d instead of %d", e.Original().Data, got, number)
	}
	return string(e.Original().Data)
}

type action uint8

const (
	doAppend action = iota
	doReadStream
	doReadPage
	doReadBackward // a page, backward from the end
	doReadAll      // the events of the stream in $all
)

// operation is a call of a client.
type operation struct {
	stream   string
	do       action
	expected eventstore.ExpectedVersion // for an append
	labels   []string
	async    bool
	from     int // for a page
	count    int
}

func (o operation) String() string {
	switch o.do {
	case doAppend:
		return fmt.Sprintf("append %v to %s with expected version %v", o.labels, o.stream, o.expected)
	case doReadPage:
		return fmt.Sprintf("read %d events of %s from %d", o.count, o.stream, o.from)
	case doReadBackward:
		return fmt.Sprintf("read the last %d events of %s", o.count, o.stream)
	case doReadAll:
		return "read $all for the events of " + o.stream
	default:
		return "read " + o.stream
	}
}

// outcome is the result of an operation as the client reported it.
type outcome struct {
	unknown bool // an append that may have been applied, or may still be applied at any time
	// refused is an append with a wrong expected version. The field actual has the last event number, or Any if it is
	// unknown.
	refused     bool
	actual      eventstore.ExpectedVersion
	first, last int64 // of an append that succeeded
	missing     bool  // the stream of a read does not exist
	read        []string
}

func (o outcome) String() string {
	switch {
	case o.unknown:
		return "unknown result"
	case o.refused:
		return fmt.Sprintf("wrong expected version, the last event is %v", o.actual)
	case o.missing:
		return "stream not found"
	case o.read != nil:
		return fmt.Sprint(o.read)
	default:
		return fmt.Sprintf("events %d to %d", o.first, o.last)
	}
}

// history records the operations of several concurrent clients. Its clock ticks at the start and at the end of each
// operation.
type history struct {
	mu       sync.Mutex // guards the fields below
	clock    int64
	ops      []porcupine.Operation
	faults   int      // how many faults hit frames and connections
	problems []string // errors that are wrong in every history
}

func (h *history) tick() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

func (h *history) add(worker int, call int64, o operation, out outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	back := h.clock
	if out.unknown {
		back = math.MaxInt64
	}
	h.ops = append(h.ops, porcupine.Operation{ClientId: worker, Input: o, Call: call, Output: out, Return: back})
}

func (h *history) problem(o operation, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.problems = append(h.problems, fmt.Sprintf("%v: %v", o, err))
}

// gaveUp reports whether the client gave up because of the deadline or the number of attempts. Such an error says
// nothing about the stream.
func gaveUp(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, eventstore.ErrRetriesExhausted)
}

// run makes an operation and records its outcome. It returns the last event number of the stream if the outcome
// contains it, and otherwise known. An operation that failed without effect is not recorded. If it did have an
// effect, the checker finds its events.
func (h *history) run(ctx context.Context, worker int, c client, o operation, known int64) int64 {
	call := h.tick()
	if o.do != doAppend {
		read, err := readLabels(ctx, c, o)
		switch {
		case err == nil:
			h.add(worker, call, o, outcome{read: read})
		case errors.Is(err, eventstore.ErrStreamNotFound):
			h.add(worker, call, o, outcome{missing: true})
			return -1
		case !gaveUp(err):
			h.problem(o, err)
		}
		if err == nil && o.do == doReadStream {
			return int64(len(read)) - 1
		}
		return known
	}
	var r eventstore.WriteResult
	var err error
	if o.async {
		r, err = c.AppendAsync(ctx, o.stream, o.expected, labelled(o.labels)).Wait(ctx)
	} else {
		r, err = c.Append(ctx, o.stream, o.expected, labelled(o.labels))
	}
	var wrong *eventstore.WrongExpectedVersionError
	switch {
	case err == nil:
		h.add(worker, call, o, outcome{first: int64(r.First), last: int64(r.Last)})
		return int64(r.Last)
	case eventstore.MaybeApplied(err):
		h.add(worker, call, o, outcome{unknown: true})
		if !gaveUp(err) && !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			h.problem(o, err)
		}
	case errors.As(err, &wrong):
		h.add(worker, call, o, outcome{refused: true, actual: wrong.Actual})
		if wrong.Actual != eventstore.Any {
			return int64(wrong.Actual)
		}
	case !gaveUp(err):
		h.problem(o, err)
	}
	return known
}

// readLabels returns the labels that an operation reads. They are not nil unless there is an error.
func readLabels(ctx context.Context, c client, o operation) ([]string, error) {
	labels := []string{}
	switch o.do {
	case doReadStream:
		for e, err := range c.ReadStream(ctx, o.stream, eventstore.Start) { // one page, which the server reads at one moment
			if err != nil {
				return nil, err
			}
			labels = append(labels, label(e, int64(len(labels))))
		}
	case doReadAll:
		for e, err := range c.ReadAll(ctx, eventstore.Start, eventstore.StreamPrefix(o.stream), eventstore.As("admin", "changeit"), eventstore.PageSize(eventstore.MaxPageSize)) {
			if err != nil {
				return nil, err
			}
			labels = append(labels, label(e, int64(len(labels))))
		}
		if len(labels) == 0 {
			return nil, eventstore.ErrStreamNotFound
		}
	case doReadPage:
		page, err := c.ReadPage(ctx, o.stream, eventstore.At(int64(o.from)), o.count)
		if err != nil {
			return nil, err
		}
		for i, e := range page.Events {
			labels = append(labels, label(e, int64(o.from+i)))
		}
	default:
		page, err := c.ReadPage(ctx, o.stream, eventstore.End, o.count, eventstore.Backward())
		if err != nil {
			return nil, err
		}
		for i, e := range page.Events {
			labels = append(labels, label(e, page.Last-int64(i)))
		}
	}
	return labels, nil
}

// checkTime is the longest time for one history. The checker needs much less.
const checkTime = 30 * time.Second

// check returns a description of what is wrong with the history, or "". Do not call it in a synctest bubble, because
// it needs real time.
func (h *history) check() string {
	if len(h.problems) > 0 {
		return "unexpected errors:\n" + strings.Join(h.problems, "\n")
	}
	for _, part := range partition(h.ops) {
		switch result := porcupine.CheckOperationsTimeout(streamModel, part, checkTime); result {
		case porcupine.Ok:
		case porcupine.Illegal:
			return "no order of these operations explains their results (the history is not linearizable):\n" + describe(part)
		default:
			return fmt.Sprintf("the checker returned %s after %v for this history:\n%s", result, checkTime, describe(part))
		}
	}
	return ""
}

// partition splits a history by stream, because each stream is linearizable on its own.
func partition(ops []porcupine.Operation) [][]porcupine.Operation {
	parts := make(map[string][]porcupine.Operation)
	for _, op := range ops {
		stream := op.Input.(operation).stream
		parts[stream] = append(parts[stream], op)
	}
	return slices.Collect(maps.Values(parts))
}

func describe(ops []porcupine.Operation) string {
	ops = slices.Clone(ops)
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	var b strings.Builder
	for _, op := range ops {
		back := "open"
		if op.Return != math.MaxInt64 {
			back = fmt.Sprint(op.Return)
		}
		fmt.Fprintf(&b, "%6d to %-6s worker %d: %v: %v\n", op.Call, back, op.ClientId, op.Input, op.Output)
	}
	return b.String()
}

// streamModel describes a stream as a list of labels.
//
// An append with an unknown result does not end before the end of the history. The model accepts it at any point. It
// adds the events if the expected version fits, and otherwise nothing, like a server that receives the append late.
// An append that is never applied is the same as one that comes after all other operations.
var streamModel = porcupine.Model{
	Init: func() any { return []string(nil) },
	Step: func(state, input, output any) (bool, any) {
		stream, o, out := state.([]string), input.(operation), output.(outcome)
		if o.do != doAppend {
			return readOf(stream, o).equal(out), stream
		}
		fits := fits(int64(len(stream))-1, o.expected)
		switch {
		case out.unknown && !fits:
			return true, stream
		case out.refused:
			return !fits && (out.actual == eventstore.Any || int64(out.actual) == int64(len(stream))-1), stream
		case !out.unknown && (!fits || out.first != int64(len(stream)) || out.last != out.first+int64(len(o.labels))-1):
			return false, stream
		}
		return true, slices.Concat(stream, o.labels)
	},
	Equal: func(a, b any) bool { return slices.Equal(a.([]string), b.([]string)) },
	Hash: func(state any) uint64 {
		var h maphash.Hash
		h.SetSeed(hashSeed)
		for _, label := range state.([]string) {
			_, _ = h.WriteString(label)
			_ = h.WriteByte(0)
		}
		return h.Sum64()
	},
}

var hashSeed = maphash.MakeSeed()

func fits(last int64, expected eventstore.ExpectedVersion) bool {
	switch expected {
	case eventstore.Any:
		return true
	case eventstore.StreamExists:
		return last >= 0
	default:
		return last == int64(expected)
	}
}

func readOf(stream []string, o operation) outcome {
	n := len(stream)
	switch {
	case n == 0:
		return outcome{missing: true}
	case o.do == doReadPage:
		from := min(o.from, n)
		return outcome{read: stream[from:min(from+o.count, n)]}
	case o.do == doReadBackward:
		last := slices.Clone(stream[max(0, n-o.count):])
		slices.Reverse(last)
		return outcome{read: last}
	default:
		return outcome{read: stream}
	}
}

func (o outcome) equal(p outcome) bool {
	return o.missing == p.missing && slices.Equal(o.read, p.read)
}

// traceRecorder is a testing.TB for the server of a test. It keeps the trace that the server logs at the end.
type traceRecorder struct {
	testing.TB
	trace string
}

// Failed returns true, so that the server always logs its trace. The checker runs later.
func (*traceRecorder) Failed() bool { return true }

func (w *traceRecorder) Log(args ...any) { w.trace = fmt.Sprint(args...) }
