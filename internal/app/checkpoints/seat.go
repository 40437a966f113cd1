package checkpoints

import (
	"encoding/json"

	"github.com/goeventstore/eventstore"
)

// Seat is what an instance of a listener with partitions tells the others. It is stored as a checkpoint whose number counts the
// writes, as in `at 7 with {"id":"4f2a"}`.
type Seat struct {
	ID         string `json:"id,omitzero"` // empty if the seat is vacant
	TTL        int64  `json:"ttlMilliseconds,omitzero"`
	Partitions []int  `json:"partitions,omitzero"` // that it claims, followed by those that it is giving up
	Offers     []int  `json:"offers,omitzero"`     // stuck partitions, for the next instance
	IsStarting bool   `json:"starting,omitzero"`   // it gets no partitions: OnInit has not returned, or it is strained
	Pauses     bool   `json:"pauses,omitzero"`     // it asks all instances to pause
	IsPaused   bool   `json:"paused,omitzero"`     // it has ended all its workers
	HasProblem bool   `json:"problem,omitzero"`    // only with Config.Report
	Handled    int64  `json:"handled,omitzero"`    // Status.Handled and Status.GivenUp

	// 2c300d75 ignores these:
	Strain Strain `json:"strain,omitzero"`
	View   string `json:"view,omitzero"` // a checksum of the layout and all seats, if this instance reads them for the others
}

// Strain says how badly an instance is doing. More is worse.
type Strain int

// Zero means that the instance is doing well.
const (
	NoRelief Strain = 1 // it has not caught up with its share, or it could not keep up or reach the event store in the last minutes
	CutOff   Strain = 2 // it still cannot reach the event store
)

// Encode returns the checkpoint that a store gets with this write.
func (s *Seat) Encode(write int64) eventstore.Checkpoint {
	text, _ := json.Marshal(s) //nolint:errchkjson // it has only numbers and strings
	return withSuffix(eventstore.At(write), tagWord+string(text))
}

// DecodeSeat is not strict, because a seat is only a hint. It ignores unknown keys, and any other checkpoint is a vacant seat.
func DecodeSeat(stored eventstore.Checkpoint) (s Seat) {
	_, _, tag := cutSuffix(stored)
	_ = json.Unmarshal([]byte(tag), &s)
	return s
}
