package batches_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// cutBatch plays a node that fails while it stores the first request with several events. The stream gets the first keep
// events of the request and then those of another writer, and the connection ends.
func (r *recorder) cutBatch(keep int, others string) {
	direct, err := eventstore.Connect(r.t.Context(), r.DirectURL(), eventstore.WithDialer(r.Dial))
	require.NoError(r.t, err)
	r.t.Cleanup(func() { require.NoError(r.t, direct.Close()) })
	var isCut atomic.Bool
	r.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		var m messages.Append
		if f.Command != messages.WriteEvents || m.Decode(f.Body, nil) != nil || len(m.Events) < 2 || isCut.Swap(true) {
			return eventstoretest.Pass
		}
		var kept []eventstore.EventData
		for _, e := range m.Events[:keep] {
			kept = append(kept, eventstore.EventData{ID: e.ID, Type: e.Type, Data: e.Data})
		}
		if _, err := direct.Append(r.t.Context(), m.Stream, eventstore.Any, append(kept, words(others)...)); err != nil {
			r.t.Error(err)
		}
		return eventstoretest.Cut
	})
}

// Each append of a batch that is partially stored gets its true result. The batch has the appends "b", "c d" and "e". A result
// is the number of the first event, or "no" or "maybe" for an error.
func TestABatchThatIsStoredInPart(t *testing.T) {
	for name, test := range map[string]struct {
		exact, unreadable bool
		keep              int
		others            string
		results, stored   string
	}{
		"Any, one append":                   {keep: 1, results: "1 2 4", stored: "a b c d e"},
		"Any, two appends":                  {keep: 3, results: "1 2 4", stored: "a b c d e"},
		"Any, and another writer":           {keep: 1, others: "x", results: "1 3 5", stored: "a b x c d e"},
		"Any, half of an append":            {keep: 2, results: "1 maybe 3", stored: "a b c e"},
		"Any, and the client cannot read":   {unreadable: true, keep: 3, others: "x", results: "maybe maybe maybe", stored: "a b c d x"},
		"exact, one append":                 {exact: true, keep: 1, results: "1 2 4", stored: "a b c d e"},
		"exact, and another writer":         {exact: true, keep: 1, others: "x y z", results: "1 no no", stored: "a b x y z"},
		"exact, half of an append and more": {exact: true, keep: 2, others: "x y", results: "1 maybe no", stored: "a b c x y"},
	} {
		for _, dialect := range []server.Dialect{server.Dialect394(), server.Dialect41(), server.Dialect2310()} {
			t.Run(name, func(t *testing.T) {
				record(t, dialect, func(t *testing.T, r *recorder) {
					r.cutBatch(test.keep, test.others)
					allowReads := r.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
						if test.unreadable && f.Command == messages.ReadStreamEventsBackward {
							denied := messages.StreamPage{Result: messages.ReadStreamAccessDenied}
							return eventstoretest.Answer(f.Command+1, denied.AppendTo(nil))
						}
						return eventstoretest.Pass
					})
					r.occupy()
					var pending []*eventstore.PendingWrite
					var last eventstore.ExpectedVersion
					for _, text := range []string{"b", "c d", "e"} {
						expected := eventstore.Any
						if test.exact {
							expected = last
						}
						pending, last = append(pending, r.start(expected, words(text))), last+eventstore.ExpectedVersion(len(words(text)))
					}
					var results []string
					for _, p := range pending {
						switch result, err := p.Wait(t.Context()); {
						case err == nil:
							results = append(results, fmt.Sprint(int64(result.First)))
						case eventstore.MaybeApplied(err):
							results = append(results, "maybe")
						default:
							results = append(results, "no")
						}
					}
					allowReads()
					require.Equal(t, test.results, strings.Join(results, " "))
					require.Equal(t, test.stored, r.stored())
				})
			})
		}
	}
}

// The client does not send the events again, because a server that has restarted would store the first ones twice.
func TestAnAppendThatIsStoredInPart(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		r.cutBatch(2, "")
		_, err := r.c.Append(t.Context(), "s", eventstore.Any, words("a b c"))
		require.ErrorContains(t, err, "only the first events")
		require.True(t, eventstore.MaybeApplied(err))
		require.Len(t, r.received(), 1)
	})
}
