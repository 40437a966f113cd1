package chief

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// HTTPWriter returns a [Writer] that calls a Chief of State write handler over HTTP. It posts JSON to
// /v1/writeside/handleCommand and /v1/writeside/handleEvent under baseURL, such as http://127.0.0.1:8080. If client is
// nil, [http.DefaultClient] is used.
//
// To reject a command, the handler responds with one of these statuses and a message in the body. The client receives
// the message with the corresponding gRPC code:
//
//	400  INVALID_ARGUMENT
//	403  PERMISSION_DENIED
//	409  ABORTED
//	412  FAILED_PRECONDITION
//	429  RESOURCE_EXHAUSTED
//	503  UNAVAILABLE
//
// Any other status except 200 is reported as INTERNAL, and so is one of these with an empty body.
func HTTPWriter(baseURL string, client *http.Client) (Writer, error) {
	h, err := newHTTPHandler(baseURL, "v1/writeside", client)
	return &httpWriter{h}, err
}

type httpWriter struct{ httpHandler }

func (w *httpWriter) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	var response struct {
		Event  jsonAny   `json:"event"`
		Events []jsonAny `json:"events"`
	}
	err := w.post(ctx, "handleCommand", struct {
		Command jsonAny   `json:"command,omitzero"`
		State   jsonAny   `json:"prior_state,omitzero"`
		Meta    *jsonMeta `json:"prior_event_meta"`
	}{jsonAny{command}, jsonAny{state}, metaOf(meta)}, &response)

	if len(response.Events) == 0 {
		return []*anypb.Any{response.Event.Any}, err
	}
	events := make([]*anypb.Any, len(response.Events))
	for i, e := range response.Events {
		events[i] = e.Any
	}
	return events, err
}

func (w *httpWriter) HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (*anypb.Any, error) {
	var response struct {
		State jsonAny `json:"resulting_state"`
	}
	err := w.post(ctx, "handleEvent", struct {
		Event jsonAny   `json:"event,omitzero"`
		State jsonAny   `json:"prior_state,omitzero"`
		Meta  *jsonMeta `json:"event_meta"`
	}{jsonAny{event}, jsonAny{state}, metaOf(meta)}, &response)
	return response.State.Any, err
}
