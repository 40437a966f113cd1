package eventsrc

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

// RequestID makes an Update or Save idempotent, so that it is safe to repeat, even after a restart or from another
// process. If a call with the same ID has already stored events in the stream, the repeat returns the original result
// with Repeated set, and does not call your functions. A call that stored nothing is evaluated again. With
// [Stream.Save], pass the option to [Operation.With] on any one of the operations.
//
// The ID must be 1 to 256 bytes of UTF-8, and is stored in the events' metadata under the key eventsrcRequest. It is
// recognized for the next 1,000 events of the stream, unless its own events are deleted. If it is recognized but the
// result cannot be rebuilt because earlier events were deleted, the call fails with an error for which
// [eventstore.MaybeApplied] is true.
//
// [Transact] also accepts a RequestID, but stores it separately, so it does not recognize the IDs of Update and Save.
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
		events[i] = events[i].WithError(fmt.Errorf("%w: RequestID(%q) is wrapped in another option: pass it directly to Update or With", eventstore.ErrArgument, id))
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
