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

// control stores the state that all running instances of the service share, such as which shards are paused. Each
// update appends the whole state to one stream, so the last event there is current.
type control struct {
	client *eventstore.Client
	stream string
}

// agreement is the state that all processes share: the read sides, the number of shards, and what is paused or failing.
// It is stored as JSON in the control stream.
type agreement struct {
	Format int `json:"format"` // layout.ControlFormat
	Shards int `json:"shards"`
	// Generation counts how often the number of shards has changed. It is part of each checkpoint's name, because such
	// a change moves entities between shards and makes the old checkpoints invalid.
	Generation int                       `json:"generation"`
	Sides      map[string]*sideAgreement `json:"sides"`

	version eventstore.ExpectedVersion
}

// sideAgreement is the stored state of one read side. All processes share it.
type sideAgreement struct {
	// From is where a shard starts reading if it has no checkpoint yet.
	From eventstore.Checkpoint `json:"from"`
	// Resumes increases with each call of Resume. When it changes, the workers retry a failing event immediately.
	Resumes int `json:"resumes,omitempty"`
	// Restarting makes compaction keep all events while a restart is being prepared. It is set before the list of
	// skipped events is cleared, and unset once the shards are marked for restart. Otherwise, compaction could remove
	// the skipped events in between.
	Restarting bool `json:"restarting,omitempty"`
	// Shards holds the state of each shard by number. A shard whose state is the zero value is omitted.
	Shards map[int]*shardAgreement `json:"shards,omitempty"`
}

// shardAgreement is the state of one shard that all processes share.
type shardAgreement struct {
	Paused  bool `json:"paused,omitempty"`
	Stopped bool `json:"stopped,omitempty"` // the failure policy has stopped the shard

	// Restart, End and Skip are pending requests from an operator. The process that owns the shard carries out each
	// request and then clears it.
	Restart bool     `json:"restart,omitempty"` // move the checkpoint to the start
	End     bool     `json:"end,omitempty"`     // move the checkpoint to the end
	Skip    string   `json:"skip,omitempty"`    // skip this event, such as 7@bank-ann
	Failure *failure `json:"failure,omitempty"` // why the shard is stuck, or nil
}

// failure describes why a shard is stuck. Entity is empty if the error did not come from handling an event.
type failure struct {
	Entity   string `json:"entity,omitempty"`
	Revision uint32 `json:"revision,omitempty"`
	Error    string `json:"error"`
}

// of returns a copy of a shard's state, or the zero value if none is stored.
func (a *agreement) of(s shard) shardAgreement {
	if side := a.Sides[s.side]; side != nil && side.Shards[s.number] != nil {
		return *side.Shards[s.number]
	}
	return shardAgreement{}
}

// set replaces a shard's state in memory. The shard's read side must already be in a.Sides.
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

// update reads the shared state, applies change and stores the result. change returns false if there is nothing to
// store. It may be called several times, because update starts over after a conflict with another process or an append
// whose outcome is unknown.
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
