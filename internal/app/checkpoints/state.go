package checkpoints

import (
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// ErrInvalid means that a stored value is not a checkpoint. Put a description of the value before the error's text.
var ErrInvalid = errors.New("is not a valid checkpoint")

// State is what a listener stores under one name. It is encoded as one checkpoint with a suffix, because a store
// commits only one value together with the handler's rows:
//
//	after 5
//	after 5 held 17-3-40
//	after 5 held 17 with epoch 2
//	after 5 with partitions 8 epochs 2-3 (in use: do not clear), reset 1, own key
type State struct {
	At     eventstore.Checkpoint // without a suffix
	Held   HeldRef
	Epoch  int     // the partition's epoch; 0 if this is not the state of a partition
	Layout Layout  // set if the listener is split into partitions
	Round  int     // identifies a reset that has not finished; only with a Layout
	Key    KeyKind // the kind of key by which the listener was split; only with a Layout

	// IsPartial is set when Decode returns an error, because it understood only a part of the checkpoint. The state
	// then equals none that a listener expects, and stays invalid if a reset stores it with another epoch or round.
	IsPartial bool
}

// KeyKind says whether a listener has a Config.Key. It may be absent in stored states.
type KeyKind string

// The kinds of key.
const (
	DefaultKey KeyKind = "default key"
	OwnKey     KeyKind = "own key"
)

// HeldRef names the events that a listener holds. The zero value says that it holds none.
type HeldRef struct {
	IsSet  bool
	Record int64 // the number of the record that lists them
	// Count events of that record are no longer held: the event at Index, and the next events with the same key. Both
	// fields are 0 if all events are still held.
	Index, Count int
}

// Layout says how many partitions a listener has, and which of their epochs count. It is zero without partitions.
type Layout struct{ Partitions, First, Last int }

const (
	heldWord     = " held "
	tagWord      = " with "
	tagSeparator = ", "

	epochTag = "epoch %d"
	// layoutTag includes "do not clear" for operators who run an older release. That release cannot parse the tag, and
	// wrongly advises clearing the checkpoint. But its error quotes the checkpoint, and with it our warning.
	layoutTag = "partitions %d epochs %d-%d (in use: do not clear)"
	// roundTag is added to a checkpoint while a reset of its listener is in progress. The number identifies the reset.
	roundTag   = "reset %d"
	partialTag = "partly unknown"
)

// Encode returns the checkpoint that a store gets.
func (s State) Encode() eventstore.Checkpoint {
	suffix := ""
	if s.Held.IsSet {
		suffix = heldWord + s.Held.String()
	}

	var tags []string
	switch {
	case s.Layout.IsSplit():
		tags = append(tags, fmt.Sprintf(layoutTag, s.Layout.Partitions, s.Layout.First, s.Layout.Last))
		if s.Round != 0 {
			tags = append(tags, fmt.Sprintf(roundTag, s.Round))
		}
		if s.Key != "" {
			tags = append(tags, string(s.Key))
		}
	case s.Epoch != 0:
		tags = append(tags, fmt.Sprintf(epochTag, s.Epoch))
	}
	if s.IsPartial {
		tags = append(tags, partialTag)
	}

	if len(tags) > 0 {
		suffix += tagWord + strings.Join(tags, tagSeparator)
	}
	return private.AddNote(s.At, suffix)
}

// Decode accepts only what Encode writes for a state that is not partial. Its error matches ErrInvalid, and comes with
// the parts that it has understood, so that a reset can replace the state.
func Decode(stored eventstore.Checkpoint) (State, error) {
	at, suffix := private.CutNote(stored)
	if suffix == "" {
		return State{At: at}, nil
	}

	held, tag, _ := strings.Cut(suffix, tagWord)
	s := State{At: at, Held: parseHeld(strings.TrimPrefix(held, heldWord)), Epoch: parseEpoch(tag)}
	s.Layout, s.Round = parseLayout(tag)
	for _, kind := range []KeyKind{DefaultKey, OwnKey} {
		if s.Layout.IsSplit() && strings.Contains(tag, tagSeparator+string(kind)) {
			s.Key = kind
		}
	}

	if s.Encode() != stored {
		s.IsPartial = true
		return s, fmt.Errorf("%q %w for this release; if a later one has written it, run that one, and otherwise rebuild the read model",
			stored, ErrInvalid)
	}
	return s, nil
}

// WithoutSuffix returns only the position of a checkpoint that may come from a store.
func WithoutSuffix(stored eventstore.Checkpoint) eventstore.Checkpoint {
	at, _ := private.CutNote(stored)
	return at
}

// IsPartitioned reports whether the state belongs to a partition, or to a listener that has partitions.
func (s State) IsPartitioned() bool { return s.Epoch != 0 || s.Layout.IsSplit() }

// String returns the text after "held", such as "17-3-40", or "" if nothing is held.
func (r HeldRef) String() string {
	switch {
	case !r.IsSet:
		return ""
	case r.Count == 0:
		return fmt.Sprint(r.Record)
	case r.Count == 1:
		return fmt.Sprintf("%d-%d", r.Record, r.Index)
	}
	return fmt.Sprintf("%d-%d-%d", r.Record, r.Index, r.Count)
}

// IsSplit reports whether the listener has partitions.
func (in Layout) IsSplit() bool { return in.Partitions != 0 }

// Admits reports whether a run that began in this layout may replace a stored state.
func (in Layout) Admits(stored State) bool {
	if !in.IsSplit() {
		return !stored.IsPartitioned()
	}
	return in.First <= stored.Epoch && stored.Epoch <= in.Last
}

// The parsers below need not report malformed input or trailing text. Decode catches both, by encoding the parsed state
// again and comparing the result with the input.

func parseHeld(text string) HeldRef {
	r := HeldRef{IsSet: true}
	numbers, _ := fmt.Sscanf(text, "%d-%d-%d", &r.Record, &r.Index, &r.Count)
	if numbers == 2 {
		r.Count = 1
	}

	lacksCount := numbers == 3 && r.Count < 1
	if numbers == 0 || lacksCount || r.Record < 0 || r.Index < 0 {
		return HeldRef{}
	}
	return r
}

func parseEpoch(tag string) (epoch int) {
	_, _ = fmt.Sscanf(tag, epochTag, &epoch)
	return max(epoch, 0)
}

func parseLayout(tag string) (in Layout, round int) {
	_, _ = fmt.Sscanf(tag, layoutTag+tagSeparator+roundTag, &in.Partitions, &in.First, &in.Last, &round)
	if in.Partitions < 1 || in.First < 1 || in.Last < in.First {
		return Layout{}, 0
	}
	return in, max(round, 0)
}
