package core

import (
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// The types of events and the metadata key that the server itself uses.
const (
	metaPrefix        = store.MetastreamPrefix
	TypeMetadata      = streammeta.EventType
	TypeStreamDeleted = "$streamDeleted"
	keyTruncateBefore = streammeta.KeyTruncateBefore
)

// softDeleteMetadata is the metadata of a soft-deleted stream. The number depends on the dialect.
const softDeleteMetadata = `{"$tb":%d}`

// Metadata has the keys of a stream's metadata that the server uses. It never changes.
type Metadata = streammeta.Rules

// NoMetadata is the metadata of a stream without any.
var NoMetadata = new(Metadata)

// ParseMetadata reads a metadata event. It returns NoMetadata if the data is not a JSON object, or if one of the known
// keys has a value of the wrong type. Text after the object is ignored.
func (d *Rules) ParseMetadata(e *messages.EventRecord) *Metadata {
	if m, obeyed := streammeta.Read(d.JSON(dotnet.NewJSONReader(e.Data))); obeyed && e.ContentType == 1 {
		return &m
	}
	return NoMetadata
}

// metadataCache keeps parsed metadata, so that reads do not parse JSON. An event never changes, so an entry stays
// valid.
type metadataCache struct {
	mu     sync.RWMutex
	parsed map[string]numberedMetadata
}

type numberedMetadata struct {
	number int64 // of the metadata event
	*Metadata
}

// maxCachedMetadata bounds the number of entries. The cache is emptied when there are more.
const maxCachedMetadata = 100_000

func (c *metadataCache) get(stream string, number int64) *Metadata {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if m := c.parsed[stream]; m.Metadata != nil && m.number == number {
		return m.Metadata
	}
	return nil
}

// forget empties the cache, because a metadata event in it was not committed.
func (c *metadataCache) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.parsed = nil
}

func (c *metadataCache) put(stream string, number int64, m *Metadata) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.parsed == nil || len(c.parsed) >= maxCachedMetadata {
		c.parsed = make(map[string]numberedMetadata)
	}
	c.parsed[stream] = numberedMetadata{number, m}
}

// View is the log as it was at one position. The writer uses a view that includes what it has staged.
type View struct {
	Store store.Store
	cache *metadataCache
	now   func() time.Time
	At    int64
	End   int64 // the end of the log

	dialect *Rules
}

// View returns the committed log as it is now.
func (n *Node) View() View {
	tip := n.Store.Tip()
	return n.viewAt(tip.Commit, tip.End)
}

func (n *Node) viewAt(at, end int64) View {
	return View{Store: n.Store, cache: &n.metadata, now: n.Now, At: at, End: end, dialect: n.Dialect}
}

// IndexedPosition returns the position of the last commit with events, -1 if there is none. It is what subscriptions
// confirm, as on a real server, whose index does not know writes without events. A scavenge does not move it back.
func (v View) IndexedPosition() (at int64, err error) {
	at = min(v.At, v.Store.ScavengedTo())
	err = v.LendingStore().LogBackward(store.Position{Commit: v.At + 1}, v.At, func(r *store.Record) bool {
		if r.Kind == store.Blank || r.Kind == store.Pending {
			return true
		}
		at = max(at, r.Commit)
		return false
	})
	return at, err
}

// LendingStore returns a store for callers that do not keep a record when they ask for the next one. It can use the
// memory of records again.
func (v View) LendingStore() store.Store {
	if l, ok := v.Store.(store.Lender); ok {
		return l.Lend()
	}
	return v.Store
}

// StreamInfo is the state of a stream.
type StreamInfo struct {
	Last        int64 // the number of the last event, -1 if there is none
	Deleted     bool  // the stream, or the stream that the metastream belongs to, is hard-deleted
	softDeleted bool
	Min         int64 // events with lower numbers are hidden
	maxAge      int64 // in seconds, 0 for no limit
	head        store.Head
}

// Exists reports whether a read finds the stream.
func (i *StreamInfo) Exists() bool { return i.Last >= 0 && !i.softDeleted && !i.Deleted }

// Info returns the state of a stream, including what its metadata say. A metastream has no metadata of its own; only
// its last event is readable.
func (v View) Info(stream string) (StreamInfo, error) {
	head, err := v.Store.Head(stream, v.At)
	if err != nil {
		return StreamInfo{}, err
	}
	i := StreamInfo{Last: head.Last, Deleted: head.Tombstoned, head: head}
	if of, ok := strings.CutPrefix(stream, metaPrefix); ok {
		i.Min = max(head.Last, 0)
		owner, err := v.Store.Head(of, v.At)
		if err != nil {
			return StreamInfo{}, err
		}
		i.Deleted = i.Deleted || owner.Tombstoned
		return i, nil
	}
	m, err := v.metadata(stream, head.Meta)
	if err != nil {
		return StreamInfo{}, err
	}
	i.Min, i.maxAge = m.TruncateBefore, m.MaxAge
	i.softDeleted = m.TruncateBefore == v.dialect.SoftDeleteNumber()
	if m.MaxCount > 0 {
		i.Min = max(i.Min, i.Last-m.MaxCount+1)
	}
	return i, nil
}

// ReadError is sent to the client as the message of an Error result. The messages are those of a real server.
type ReadError string

func (e ReadError) Error() string { return string(e) }

const textBeforeTime = "The added or subtracted value results in an un-representable DateTime.\nParameter name: t"

// oldestReadable returns the creation time, in .NET ticks, of the oldest event that $maxAge leaves readable now. As on
// a real server, it fails for a time before the year 1.
func (v View) oldestReadable(i *StreamInfo) (int64, error) {
	if i.maxAge == 0 {
		return math.MinInt64, nil
	}
	oldest := messages.Ticks(v.now()) - i.maxAge*dotnet.TicksPerSecond
	if oldest < 0 {
		return 0, ReadError(textBeforeTime)
	}
	return oldest, nil
}

// metadata returns the parsed metadata event with a number.
func (v View) metadata(stream string, number int64) (*Metadata, error) {
	if number < 0 {
		return NoMetadata, nil
	}
	if m := v.cache.get(stream, number); m != nil {
		return m, nil
	}
	event, err := v.metadataEvent(stream, number)
	if err != nil {
		return nil, err
	}
	m := v.dialect.ParseMetadata(&event)
	v.cache.put(strings.Clone(stream), number, m) // it may be staged only; the writer calls forget if the commit fails
	return m, nil
}

// metadataEvent returns the metadata event of a stream with a number.
func (v View) metadataEvent(stream string, number int64) (messages.EventRecord, error) {
	return v.EventRecord(metaPrefix+stream, number)
}

// EventRecord returns the event of a stream with a number. The event has to exist.
func (v View) EventRecord(stream string, number int64) (e messages.EventRecord, err error) {
	var decodeErr error
	err = v.Store.Events(stream, number, number, v.At, func(r *store.Record) bool {
		decodeErr = e.Decode(r.Encoded, nil)
		return false
	})
	if err == nil {
		err = decodeErr
	}
	return e, err
}

// withTruncateBefore sets $tb in metadata and keeps all other keys in their order. A write to a soft-deleted stream
// needs it. It returns false if the metadata are not exactly one JSON object.
func (d *Rules) withTruncateBefore(raw []byte, number int64) ([]byte, bool) {
	r := d.JSON(dotnet.NewTextReader(raw))
	for r.Is(dotnet.Comment) {
		continue
	}
	if r.Kind != dotnet.Object {
		return nil, false
	}
	var names []string
	values := make(map[string][]byte) // each begins with a colon
	set := func(name string, value []byte) {
		if _, seen := values[name]; !seen {
			names = append(names, name)
		}
		values[name] = value
	}
	for r.Next() && r.Kind != dotnet.ObjectEnd {
		if r.Kind != dotnet.Member {
			continue // it is a comment
		}
		name := r.Text
		value, ok := r.CopyValue([]byte{':'})
		if !ok {
			return nil, false
		}
		set(name, value)
	}
	if r.Kind != dotnet.ObjectEnd || !r.Ends() {
		return nil, false
	}
	set(keyTruncateBefore, strconv.AppendInt([]byte{':'}, number, 10))
	out := []byte{'{'}
	for i, name := range names {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(dotnet.AppendQuoted(out, name), values[name]...)
	}
	return append(out, '}'), true
}
