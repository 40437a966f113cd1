package saga

import (
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
)

// listRecord is an event in the stream of a list. It is a stored format.
type listRecord struct {
	listHead
	Times listTimes `json:"times,omitzero"`
}

// listTimes is stored as a JSON object with the time of each key, or 0 if it no longer has one. It is a slice, because
// to fill a map for each record would take a third of a start.
type listTimes []alarm

func (times listTimes) IsZero() bool { return len(times) == 0 }

func (times listTimes) MarshalJSONTo(enc *jsontext.Encoder) error {
	byKey := make(map[string]instant, len(times)) // a key can be listed twice
	for _, t := range times {
		byKey[t.key] = t.at
	}
	return json.MarshalEncode(enc, byKey)
}

func (times *listTimes) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if start, err := dec.ReadToken(); err != nil || start.Kind() != '{' {
		return cmp.Or(err, errBadRecord)
	}

	for dec.PeekKind() == '"' {
		key, err := dec.ReadToken()
		if err != nil {
			return err
		}

		t := alarm{key: key.String()}
		if err := json.UnmarshalDecode(dec, &t.at); err != nil {
			return err
		}
		*times = append(*times, t)
	}

	_, err := dec.ReadToken()
	return err
}

// listHead says what the records of a list cover, up to this one.
type listHead struct {
	Origin int64  `json:"origin"` // identifies the log to which the checkpoints belong; see rosterStream
	Build  string `json:"build"`
	First  int64  `json:"first"` // the number of the first record that counts
	// Open is about how many keys have a time. With it, a start need not grow its map again and again.
	Open int `json:"open"`
	// At says that the times are those after all events before it, or newer. It never moves back.
	At eventstore.Checkpoint `json:"at"`
	// Scan says that Build has only read the aggregates with an event before it. It is nil once it has read all.
	Scan *eventstore.Checkpoint `json:"scan,omitempty"`
}

const listType = sagalink.TypePrefix + "deadlines"

const (
	// keyBytesPerRecord keeps a record below the 1 MiB that a server accepts, even if JSON escapes each byte in six.
	keyBytesPerRecord = 100 << 10
	// bytesOfTime is what a time and its punctuation count for that limit.
	bytesOfTime    = 4
	recordsPerPage = 32

	// The size of a list counts its times. Each record adds to it, so that empty ones are truncated too.
	sizeOfRecord = 10
	minListSize  = 1000
)

// listStream reads and appends the records of a list.
type listStream struct {
	server server
	name   string

	// head is that of the last record. If a record that counts is missing or damaged, it has no Build.
	head    listHead
	written time.Time // when the last record was stored
	last    int64     // its number, or -1
	isEmpty bool      // the server has said that the stream does not exist
	// unbrokenSince is the number from which all records were read or written here.
	unbrokenSince int64
	sizes         []int // of the records that count

	hasWarned bool
}

// next returns the number of the next record.
func (s *listStream) next() int64 { return s.last + 1 }

// skipToFirst lets the next read begin at the first record that counts. Earlier ones remain if the user may not
// truncate. It returns how many times to expect.
func (s *listStream) skipToFirst(ctx context.Context) (open int, _ error) {
	s.last = -1
	e, err := s.server.LastEvent(ctx, s.name, fromLeader)
	if isMissing(err) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}

	r, isValid := decodeListRecord(e.Original())
	if !isValid {
		return 0, nil
	}

	s.last = r.First - 1
	s.unbrokenSince = r.First
	records := int(e.Original().Number - s.last)
	return max(0, min(r.Open, records*keyBytesPerRecord/bytesOfTime)), nil
}

func decodeListRecord(e *eventstore.Event) (r listRecord, isValid bool) {
	isValid = e.Type == listType && e.Decode(&r) == nil && 0 <= r.First && r.First <= e.Number
	return r, isValid
}

// read passes the new records to apply, each after it has become the head. It reports whether the stream has changed.
func (s *listStream) read(ctx context.Context, apply func(*listRecord)) (hasChanged bool, _ error) {
	for {
		page, err := s.server.ReadPage(ctx, s.name, eventstore.At(s.next()), recordsPerPage, eventstore.RawLinks(), fromLeader)
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			hasChanged = hasChanged || !s.isEmpty
			s.isEmpty = true
			s.breakAt(max(s.last, page.Last))
			return hasChanged, nil
		}
		if err != nil {
			return hasChanged, err
		}

		s.isEmpty = false
		before := s.last
		for _, e := range page.Events {
			s.accept(e.Original(), apply)
		}
		if page.End && page.Last != s.last {
			s.breakAt(page.Last)
		}

		hasChanged = hasChanged || s.last != before
		if page.End {
			return hasChanged, nil
		}
	}
}

func (s *listStream) accept(e *eventstore.Event, apply func(*listRecord)) {
	r, isValid := decodeListRecord(e)
	if !isValid {
		s.breakAt(e.Number)
		return
	}

	if e.Number != s.next() {
		s.unbrokenSince = e.Number
	}
	s.advance(&r, e.Number, e.Created)
	if r.First < s.unbrokenSince {
		s.void()
	}
	apply(&r)
}

// advance makes a record the head.
func (s *listStream) advance(r *listRecord, number int64, written time.Time) {
	s.sizes = append(s.sizes, sizeOfRecord+len(r.Times))
	s.sizes = s.sizes[max(0, int64(len(s.sizes))-(number+1-r.First)):]

	s.head = r.listHead
	s.written = written
	s.last = number
}

// size returns the size of the records that count.
func (s *listStream) size() (sum int) {
	for _, size := range s.sizes {
		sum += size
	}
	return sum
}

// breakAt records that the records up to a number are missing or damaged.
func (s *listStream) breakAt(number int64) {
	s.last = number
	s.unbrokenSince = number + 1
	s.void()
}

// void makes the list one that no build owns, so that it is written anew.
func (s *listStream) void() {
	s.head.Build = ""
	s.head.Scan = nil
	s.head.First = s.unbrokenSince
}

// append stores the times of keys in as many records as they need. The last has the head final.
func (s *listStream) append(
	ctx context.Context, keys []string, timesOf func([]string) listTimes, interim, final listHead,
) error {
	for isLast := false; !isLast; {
		count := keysOfRecord(keys)
		isLast = count == len(keys)

		r := listRecord{listHead: interim, Times: timesOf(keys[:count])}
		if isLast {
			r.listHead = final
		}

		expected := eventstore.ExpectedVersion(s.last)
		if s.isEmpty {
			expected = eventstore.NoStream
		}
		written, err := s.server.AppendOne(ctx, s.name, expected, eventstore.JSONEvent(listType, r))
		if err != nil {
			return err
		}

		s.isEmpty = false
		s.advance(&r, int64(written.Last), time.Now())
		keys = keys[count:]
	}
	return nil
}

// keysOfRecord returns how many of the first keys fit into a record.
func keysOfRecord(keys []string) int {
	size := 0
	for i, key := range keys {
		size += len(key) + bytesOfTime
		if size > keyBytesPerRecord && i > 0 {
			return i
		}
	}
	return len(keys)
}

// discard appends a record without an origin, so that the next start checks all times with a scan.
func (s *listStream) discard(ctx context.Context) error {
	_, err := s.server.AppendOne(ctx, s.name, eventstore.Any, eventstore.JSONEvent(listType, listRecord{}))
	return err
}

// truncate hides the records that no longer count. A failure only costs space.
func (s *listStream) truncate(ctx context.Context, log *slog.Logger) {
	err := s.server.TruncateBefore(ctx, s.name, s.head.First, fromLeader)
	if err != nil && ctx.Err() == nil && !s.hasWarned {
		s.hasWarned = true
		log.WarnContext(ctx, "a saga cannot truncate the list of its deadlines, but continues",
			slog.String("stream", s.name), slog.Any("err", err))
	}
}
