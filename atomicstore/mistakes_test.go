package atomicstore_test

import (
	"strings"
	"testing"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// The random test finds the mistakes that it is for. The frames of the client are changed, as if the store had made the
// mistake.
func TestTheRandomTestFindsMistakes(t *testing.T) {
	change := func(edit func(*messages.Append)) func(*eventstoretest.Server) {
		return func(srv *eventstoretest.Server) {
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				var m messages.Append
				if f.Command != messages.WriteEvents || m.Decode(f.Body, nil) != nil || m.Stream[:4] != "lot-" {
					return eventstoretest.Pass
				}
				edit(&m)
				body, err := m.AppendTo(nil)
				if err != nil {
					return eventstoretest.Cut
				}
				return eventstoretest.Replace(f.Command, body)
			})
		}
	}
	for name, c := range map[string]struct {
		sabotage func(*eventstoretest.Server)
		want     string
	}{
		"appends without an expected version": {
			change(func(m *messages.Append) { m.Expected = int64(eventstore.Any) }), "although the validation refuses it there",
		},
		"appends with new ids for each attempt": {
			change(func(m *messages.Append) {
				for i := range m.Events {
					m.Events[i].ID = uuid.New()
				}
			}), "stored twice",
		},
		"appends that lose an event": {
			change(func(m *messages.Append) { m.Events = m.Events[:max(1, len(m.Events)-1)] }), "stored in part",
		},
		"rejections that are not checked": {
			func(srv *eventstoretest.Server) {
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					var page pb.ReadStreamEventsCompleted
					if f.Command != messages.ReadStreamEventsForwardCompleted || proto.Unmarshal(f.Body, &page) != nil || len(page.GetEvents()) != 1 {
						return eventstoretest.Pass
					}
					page.LastEventNumber, page.IsEndOfStream = page.GetEvents()[0].GetEvent().EventNumber, new(true)
					body, err := proto.Marshal(&page)
					if err != nil {
						return eventstoretest.Cut
					}
					return eventstoretest.Replace(f.Command, body)
				})
			}, "a wrong rejection",
		},
	} {
		t.Run(name, func(t *testing.T) {
			begin := func(t *testing.T) *run {
				t.Helper()
				r, srv := oneServer(t)
				c.sabotage(srv)
				return r
			}
			for seed := range uint64(40) {
				if _, wrong := play(t, seed, begin); wrong != nil && strings.Contains(wrong.Error(), c.want) {
					return
				}
			}
			t.Fatal("no run has found the mistake")
		})
	}
}
