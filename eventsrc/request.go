package eventsrc

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

// RequestID makes it safe to repeat a call of Update or Save, also after a restart and in another process. If a call with
// the same id has stored events in the stream before, it returns the result of that time with Repeated set, and does not call
// your functions. A call that has stored nothing is decided again. For Stream.Save, give it to Operation.With of any of the
// operations.
//
// The id is recognized if at most 1,000 events were stored in the stream since then, and its events were not deleted. It is
// stored in their metadata, with the key eventsrcRequest. It must be UTF-8 and have 1 to 256 bytes. If the id is
// recognized, but events that its result needs were deleted, the call fails, and eventstore.MaybeApplied is true.
//
// Transact takes a RequestID too, but stores it in its own way. It does not know the ids of Update and Save.
func RequestID(id string) WriteOption { return requestID(id).option }

// requestKey is the key of the RequestID in the metadata.
const requestKey = "eventsrcRequest"

type requestID string

// option tells requestIDOf the id. It gets events only if the program has wrapped it in an option of its own. The id would
// have no effect then.
func (id requestID) option(events typed.NewEvents) typed.NewEvents {
	if events == nil {
		return typed.NewEvents{{Type: string(id)}}
	}
	events = slices.Clone(events)
	for i := range events {
		events[i] = events[i].WithError(fmt.Errorf("%w: another option calls RequestID(%q): pass it to Update or With itself", eventstore.ErrArgument, id))
	}
	return events
}

// requestIDOf returns the id of an option that RequestID has returned. The id is needed before there are events, and other
// options must not be called without events. So it compares the code of the functions.
func requestIDOf(o WriteOption) (id string, ok bool) {
	if reflect.ValueOf(o).Pointer() != reflect.ValueOf(RequestID("")).Pointer() {
		return "", false
	}
	return o(nil)[0].Type, true
}
