package checkpoints

import (
	"encoding/json"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// Seat is a membership record: what one instance of a partitioned listener tells the other instances. It is stored as
// a checkpoint whose number counts the writes, as in `at 7 with {"id":"4f2a"}`.
type Seat struct {
	ID         string `json:"id,omitzero"` // empty if no instance uses the record
	TTL        int64  `json:"ttlMilliseconds,omitzero"`
	Partitions []int  `json:"partitions,omitzero"` // the partitions it claims, then any it is giving up
	Offers     []int  `json:"offers,omitzero"`     // stuck partitions that the next instance may take
	IsStarting bool   `json:"starting,omitzero"`   // gets no partitions: still in OnInit, or unhealthy
	Pauses     bool   `json:"pauses,omitzero"`     // it asks all instances to pause
	IsPaused   bool   `json:"paused,omitzero"`     // it has stopped all its workers
	HasProblem bool   `json:"problem,omitzero"`    // only with Config.Report
	Handled    int64  `json:"handled,omitzero"`    // Status.Handled and Status.GivenUp

	// The fields below may be absent in stored records.
	Strain Severity `json:"strain,omitzero"`
	// View is a checksum of the layout and all membership records, if this instance reads them for the others.
	View string `json:"view,omitzero"`
	// LockKey names an advisory lock that the instance holds in PostgreSQL for as long as it lives. LockedAt is when it
	// took that lock, in Unix milliseconds by the database's clock, or 0 if it has none.
	LockKey  uint16 `json:"lockKey,omitzero"`
	LockedAt int64  `json:"lockedAt,omitzero"`
}

// Severity says how unhealthy an instance is. A higher value is worse.
type Severity int

// Zero means that the instance is doing well.
const (
	// NoRelief means that the instance has not caught up with its partitions, or that in the last minutes it could
	// not keep up or reach the event store.
	NoRelief Severity = 1
	// CutOff means that the instance still cannot reach the event store.
	CutOff Severity = 2
)

// Encode returns the record as a checkpoint for a store. write counts how often the record has been written.
func (s *Seat) Encode(write int64) eventstore.Checkpoint {
	text, _ := json.Marshal(s) //nolint:errchkjson // it has only numbers and strings
	return private.AddNote(eventstore.At(write), tagWord+string(text))
}

// DecodeSeat parses a membership record leniently, because the record is only a hint. It ignores unknown keys, and
// returns a vacant record for any other kind of checkpoint.
func DecodeSeat(stored eventstore.Checkpoint) (s Seat) {
	_, suffix := private.CutNote(stored)
	_, tag, _ := strings.Cut(suffix, tagWord)
	_ = json.Unmarshal([]byte(tag), &s)
	return s
}
