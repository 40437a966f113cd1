package page

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/typed"
)

// isLibraryRecord reports whether e is a bookkeeping event that our own packages wrote, such as a checkpoint. The UI
// hides these by default. An application could use the same event types, so the function also checks the stream name or
// the data, and returns false when in doubt.
func isLibraryRecord(e *eventstore.Event) bool {
	if checkpoints.IsBookkeeping(e) {
		return true
	}

	switch e.Type {
	case checkpoints.Type:
		return strings.Contains(e.Stream, "~readside~") || isCheckpointRecord(e.Data)
	case "snapshot":
		return isViewSnapshot(e.Data) || isScopeSnapshot(e.Data)
	case "personal-key":
		return !e.JSON && len(e.Data) == len(typed.Key{})
	case "personal-key-erased":
		return !e.JSON && len(e.Data) == 0
	case "readsides":
		return strings.HasSuffix(e.Stream, "~readsides")
	case "process":
		return strings.HasSuffix(e.Stream, "~readside~processes")
	case "compaction":
		return strings.HasSuffix(e.Stream, "~compaction")
	case "scavenged":
		return strings.HasSuffix(e.Stream, "~scavenges")
	}
	return false
}

// isSagaRecord reports whether e is a record in which a saga keeps its steps, its deadlines or a decision without
// events.
func isSagaRecord(e *eventstore.Event) bool {
	return strings.HasPrefix(e.Stream, sagalink.RecordPrefix) && strings.HasPrefix(e.Type, sagalink.TypePrefix)
}

// isCheckpointRecord reports whether data is a checkpoint or lease that listener.StreamStore has written.
func isCheckpointRecord(data []byte) bool {
	var r checkpoints.Record
	if !decodeStrictly(data, &r) {
		return false
	}

	hasLease := r.Lease != uuid.Nil && r.TTL > 0
	hasListener := r.Listener != nil && r.Listener.Stream != ""
	// "start" and "end" do not show that we wrote the data, because any application's JSON could contain these words.
	hasPosition := r.Checkpoint != nil && *r.Checkpoint != eventstore.Start && *r.Checkpoint != eventstore.End
	return hasLease || hasListener || hasPosition
}

// isViewSnapshot reports whether data has the JSON fields of an eventsrc.Snapshot.
func isViewSnapshot(data []byte) bool {
	var s struct {
		Sequence *int64          `json:"sequence"`
		Event    *uuid.UUID      `json:"event"`
		Time     string          `json:"time"`
		Version  string          `json:"version"`
		Values   json.RawMessage `json:"values"`
	}
	return decodeStrictly(data, &s) && s.Sequence != nil && s.Event != nil && s.Values != nil
}

// isScopeSnapshot reports whether data has the JSON fields of a snapshot that package atomicstore writes.
func isScopeSnapshot(data []byte) bool {
	var s struct {
		Event   *int64            `json:"event"`
		ID      *uuid.UUID        `json:"id"`
		State   json.RawMessage   `json:"state"`
		Version map[string]string `json:"version"`
		Partial bool              `json:"partial"`
	}
	return decodeStrictly(data, &s) && s.Event != nil && s.ID != nil && s.State != nil
}

// decodeStrictly decodes JSON data and reports whether it succeeded. An unknown field counts as a failure.
func decodeStrictly(data []byte, into any) bool {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	return d.Decode(into) == nil
}
