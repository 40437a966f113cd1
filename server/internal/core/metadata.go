package core

import (
	"cmp"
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

// softDeleteMetadata is the metadata that marks a stream as soft-deleted. It sets "truncate before" to the largest
// event number, which depends on the emulated server version.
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

// metadataCache caches parsed stream metadata, so that reads do not have to parse JSON. Each entry is tied to one
// metadata event, and events are immutable, so a later write never makes an entry wrong.
type metadataCache struct {
	mu     sync.RWMutex
	parsed map[string]numberedMetadata
}

type numberedMetadata struct {
	number int64 // event number in the metastream
	*Metadata
}

// maxCachedMetadata limits the number of streams in the metadata cache. A full cache is simply emptied.
const maxCachedMetadata = 100_000

func (c *metadataCache) get(stream string, number int64) *Metadata {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if m := c.parsed[stream]; m.Metadata != nil && m.number == number {
		return m.Metadata
	}
	return nil
}

// reset empties the cache. The writer calls it after a rollback, because the cache may hold metadata that was staged
// but never committed.
func (c *metadataCache) reset() {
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

// View is a snapshot of the log at one position. The writer's own view also includes staged records.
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

// IndexedPosition returns the position of the last commit with events, or -1 if there is none. Subscription
// confirmations report it, because EventStoreDB does not index writes without events. A scavenge never moves it back.
func (v View) IndexedPosition() (at int64, err error) {
	at = min(v.At, v.Store.ScavengedTo())
	err = v.LendingStore().LogBackward(store.Position{Commit: v.At + 1}, v.At, func(r *store.Record) bool {
		if r.Kind == store.EmptyWrite || r.Kind == store.Pending {
			return true
		}
		at = max(at, r.Commit)
		return false
	})
	return at, err
}

// LendingStore returns a store that may reuse the memory of records. Each record is valid only until the callback that
// receives it returns.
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
	i.Min = m.TruncateBefore
	i.maxAge = m.MaxAge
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

// oldestReadable returns the cutoff time for a stream's $maxAge, in .NET ticks. Events created before it have expired.
// EventStoreDB fails if the cutoff falls before the year 1, so we do too.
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

// metadata returns the given version of a stream's metadata, from the cache if possible. A negative number means that
// the stream has no metadata.
func (v View) metadata(stream string, number int64) (*Metadata, error) {
	if number < 0 {
		return NoMetadata, nil
	}
	if m := v.cache.get(stream, number); m != nil {
		return m, nil
	}

	event, err := v.EventRecord(metaPrefix+stream, number)
	if err != nil {
		return nil, err
	}

	// The event may not be committed yet. It is still safe to cache, because a rollback empties the cache.
	m := v.dialect.ParseMetadata(&event)
	v.cache.put(strings.Clone(stream), number, m)
	return m, nil
}

// EventRecord reads and decodes one event of a stream. The event must exist.
func (v View) EventRecord(stream string, number int64) (e messages.EventRecord, err error) {
	var decodeErr error
	err = v.Store.Events(stream, number, number, v.At, func(r *store.Record) bool {
		decodeErr = e.Decode(r.Encoded, nil)
		return false
	})
	return e, cmp.Or(err, decodeErr)
}

// withTruncateBefore returns stream metadata with $tb ("truncate before") set to number, which is how a soft-deleted
// stream is reopened. All other keys keep their order. It returns false unless raw is exactly one JSON object.
func (d *Rules) withTruncateBefore(raw []byte, number int64) ([]byte, bool) {
	r := d.JSON(dotnet.NewTextReader(raw))
	for r.Is(dotnet.Comment) {
		continue
	}
	if r.Kind != dotnet.Object {
		return nil, false
	}

	var names []string
	values := make(map[string][]byte) // each value includes its leading colon
	set := func(name string, value []byte) {
		if _, seen := values[name]; !seen {
			names = append(names, name)
		}
		values[name] = value
	}
	for r.Next() && r.Kind != dotnet.ObjectEnd {
		if r.Kind != dotnet.Member {
			continue // skip JSON comments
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
