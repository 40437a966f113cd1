package readside

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// control reads and changes what all processes agree on. It is the last event of a stream.
type control struct {
	client *eventstore.Client
	stream string
}

// agreement is the data of the event.
type agreement struct {
	Format int `json:"format"` // layout.ControlFormat
	Shards int `json:"shards"`
	// Generation counts the changes of Shards. It is a part of the names of the checkpoints, because the shards of two
	// generations have different entities.
	Generation int                       `json:"generation"`
	Sides      map[string]*sideAgreement `json:"sides"`

	version eventstore.ExpectedVersion
}

type sideAgreement struct {
	// From is where the shards without a checkpoint begin.
	From eventstore.Checkpoint `json:"from"`
	// Resumes grows with each call of Resume, which makes the workers try again at once.
	Resumes int `json:"resumes,omitempty"`
	// Restarting is set from before the skipped events are forgotten until the shards have their flags Restart. In between,
	// nothing else tells compaction that these events are needed.
	Restarting bool `json:"restarting,omitempty"`
	// Shards has only those about which there is something to say.
	Shards map[int]*shardAgreement `json:"shards,omitempty"`
}

type shardAgreement struct {
	Paused  bool `json:"paused,omitempty"`
	Stopped bool `json:"stopped,omitempty"` // by its policy
	// Restart, End and Skip are set by the manager. The process that works on the shard does it, and then removes them.
	Restart bool     `json:"restart,omitempty"` // move the checkpoint to the start
	End     bool     `json:"end,omitempty"`     // move the checkpoint to the end
	Skip    string   `json:"skip,omitempty"`    // an event, such as 7@bank-ann
	Failure *failure `json:"failure,omitempty"` // the event that fails
}

// failure is why a shard does not continue. Without an entity, it is not the handler that fails.
type failure struct {
	Entity   string `json:"entity,omitempty"`
	Revision uint32 `json:"revision,omitempty"`
	Error    string `json:"error"`
}

// of returns what there is to say about a shard.
func (a *agreement) of(s shard) shardAgreement {
	if side := a.Sides[s.side]; side != nil && side.Shards[s.number] != nil {
		return *side.Shards[s.number]
	}
	return shardAgreement{}
}

// set changes what there is to say about a shard. The read side must be known.
func (a *agreement) set(s shard, to shardAgreement) {
	side := a.Sides[s.side]
	if to == (shardAgreement{}) {
		delete(side.Shards, s.number)
		return
	}
	if side.Shards == nil {
		side.Shards = make(map[int]*shardAgreement)
	}
	side.Shards[s.number] = &to
}

func (c *control) read(ctx context.Context) (*agreement, error) {
	a := &agreement{Format: layout.ControlFormat, Sides: make(map[string]*sideAgreement)}
	var err error
	a.version, err = layout.LastStored(ctx, c.client, c.stream, a)
	if err != nil {
		return nil, err
	}
	if a.Format != layout.ControlFormat {
		return nil, fmt.Errorf("decode %d@%s: it has format version %d, but this program supports only %d", a.version, c.stream, a.Format, layout.ControlFormat)
	}
	return a, nil
}

// update changes the agreement. It calls change again if another process has changed the agreement at the same time, and when
// the result of the append is not known. change returns false if there is nothing to store.
func (c *control) update(ctx context.Context, change func(*agreement) (bool, error)) (*agreement, error) {
	for {
		a, err := c.read(ctx)
		if err != nil {
			return nil, err
		}
		if store, err := change(a); err != nil || !store {
			return a, err
		}
		a.version, err = replaceStored(ctx, c.client, c.stream, a.version, "readsides", a)
		if err == nil {
			return a, nil
		}
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) && !eventstore.Retryable(err) {
			return nil, err
		}
		if err := pause.For(ctx, time.Duration(rand.Int64N(int64(50*time.Millisecond)))); err != nil { // #nosec G404 -- not a secret
			return nil, err
		}
	}
}
