package pgxstoretest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/eventtime"
	"github.com/goeventstore/eventstore/internal/base/jsonmember"
	"github.com/goeventstore/eventstore/internal/base/lazy"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/typed"
)

// maxSample limits the events of a sample, because the work grows with the product of events and rows.
const maxSample = 1000

// sampleEvent is an event with fixed values in place of those that each run of a test chooses anew.
type sampleEvent struct {
	eventstore.ResolvedEvent
	key key // of its line in the file
}

func (e sampleEvent) String() string {
	stored := e.Original()
	return fmt.Sprintf("%d@%q %q", stored.Number, stored.Stream, stored.Type)
}

// contains reports whether a text occurs in the event's stream name, data or metadata.
func (e sampleEvent) contains(text string) bool {
	stored := cmp.Or(e.Event, e.Link)
	return strings.Contains(stored.Stream+" "+string(stored.Data)+" "+string(stored.Metadata), text)
}

// declaration is what the table read_models says about a build.
type declaration struct {
	shape    string
	handlers map[string]int // how many each event has, by its category, a hyphen and its name
}

// readSample reads all events of a model's categories.
func readSample(ctx context.Context, cfg *settings.Settings, d declaration) ([]sampleEvent, error) {
	var sample []sampleEvent
	k := key{shape: d.shape}
	for e, err := range cfg.Client.ReadAll(ctx, eventstore.Start, cfg.Where, cfg.Call()) {
		if err != nil {
			return nil, fmt.Errorf("read the sample: %w", err)
		}
		if len(sample) == maxSample {
			return nil, fmt.Errorf("the sample has more than %d events: write a short one to a new test server", maxSample)
		}

		// The key omits the data, which differs between runs if it is encrypted, and between releases if an encoder
		// changes. It has the number of handlers, because a model gets a new build when that changes.
		stream, name := e.Original().Stream, nameOf(e)
		category, _, _ := strings.Cut(stream, "-")
		k.events = digest(fmt.Sprintf("%s %+q %+q %d", k.events, stream, name, d.handlers[category+"-"+name]))
		sample = append(sample, sampleEvent{ResolvedEvent: e.Clone(), key: k})
	}

	if lacking := lackingNames(sample, d); len(lacking) > 0 {
		return nil, fmt.Errorf("the sample lacks the events %s, which have a handler: add them at its end. "+
			"Append an event with a former name as eventstore.EventData, with its old JSON", list(lacking))
	}
	fixValues(sample)
	return sample, nil
}

// nameOf returns the name by which a registry decodes an event.
func nameOf(e eventstore.ResolvedEvent) string { return cmp.Or(e.Event, e.Link).Type }

// lackingNames returns the event names that have a handler, and that the sample has in no category for which they do.
// One category is enough, because a registry that serves several has names that some of them never get.
func lackingNames(sample []sampleEvent, d declaration) []string {
	lacking := make(map[string]bool)
	for event, handlers := range d.handlers {
		if _, name, _ := strings.Cut(event, "-"); handlers > 0 {
			lacking[name] = true
		}
	}

	for _, e := range sample {
		name := nameOf(e.ResolvedEvent)
		if category, _, _ := strings.Cut(e.Original().Stream, "-"); d.handlers[category+"-"+name] > 0 {
			delete(lacking, name)
		}
	}
	return slices.Sorted(maps.Keys(lacking))
}

// The times of a sample. Some events share a day and others do not, and every unit down to microseconds has a value.
var (
	firstTime = time.Date(2001, 2, 3, 4, 5, 6, 7_008_000, time.UTC)
	timeStep  = 7*time.Hour + time.Minute + time.Second + time.Millisecond + time.Microsecond
)

var (
	idText    = lazy.Regexp(`[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	timeKey   = jsonmember.NewKey(eventtime.Key)
	causeKeys = []jsonmember.Key{jsonmember.NewKey(typed.KeyCausation), jsonmember.NewKey(typed.KeyCorrelation)}
)

// fixValues replaces the positions, times and IDs of a sample with ones that depend only on the order of its events.
func fixValues(sample []sampleEvent) {
	ids := fixedIDs{isKept: make(map[string]bool), byText: make(map[string][16]byte)}
	for _, e := range sample {
		ids.keepThoseIn(e.Event)
		ids.keepThoseIn(e.Link)
	}

	for i := range sample {
		e := &sample[i]
		e.Position = eventstore.Position{Commit: int64(i + 1), Prepare: int64(i + 1)}
		for _, stored := range []*eventstore.Event{e.Event, e.Link} {
			if stored != nil {
				fixTime(stored, firstTime.Add(time.Duration(i)*timeStep))
				ids.fix(stored)
			}
		}
	}
}

func fixTime(e *eventstore.Event, at time.Time) {
	e.Created = at
	if _, hasTime := eventtime.In(e.Metadata); hasTime { // package typed would prefer it to Created
		e.Metadata = bytes.ReplaceAll(e.Metadata, timeKey.StringIn(e.Metadata), []byte(at.Format(time.RFC3339Nano)))
	}
}

// fixedIDs numbers the IDs of a sample in the order in which they appear. Its maps have the text of an ID as their key.
type fixedIDs struct {
	isKept map[string]bool
	byText map[string][16]byte
}

// keepThoseIn spares the IDs in the stream name and the data of an event, which may be nil. The test has chosen them,
// and a handler may compare them with the ID or the metadata of an event.
func (f fixedIDs) keepThoseIn(e *eventstore.Event) {
	if e == nil {
		return
	}
	for _, id := range idText().FindAllString(e.Stream+" "+string(e.Data), -1) {
		f.isKept[id] = true
	}
}

// fix replaces the ID of an event, and the IDs of events in its metadata.
func (f fixedIDs) fix(e *eventstore.Event) {
	f.assign(e.ID.String())
	for _, key := range causeKeys { // a cause can be outside the sample
		f.assign(string(idText().Find(key.StringIn(e.Metadata))))
	}

	if id, isReplaced := f.byText[e.ID.String()]; isReplaced {
		e.ID = id
	}
	e.Metadata = idText().ReplaceAllFunc(e.Metadata, func(text []byte) []byte {
		id, isReplaced := f.byText[string(text)]
		if !isReplaced {
			return text
		}
		return fmt.Appendf(nil, "%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	})
}

// assign gives an ID the next number, unless it is empty, is kept, or already has one.
func (f fixedIDs) assign(text string) {
	if _, isAssigned := f.byText[text]; isAssigned || f.isKept[text] || text == "" {
		return
	}

	id := [16]byte{0: 0x5a, 1: 0x3f, 6: 0x40, 8: 0x80} // a valid UUID of version 4, which no test is likely to choose
	binary.BigEndian.PutUint32(id[12:], uint32(len(f.byText)+1))
	f.byText[text] = id
}

func digest(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }
