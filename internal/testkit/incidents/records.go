package incidents

import (
	"fmt"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// Object is a JSON object.
type Object = map[string]any

// Report writes the report of a listener that is at its start. The description needs only the keys besides the name.
func (s *Scene) Report(name string, description Object) {
	s.tb.Helper()
	description["name"] = name
	s.write("listener_report-"+name, "checkpoint", Object{"at": "start", "owner": "worker-7", "listener": description})
}

// Hold writes the records of a listener of release 2c300d75, each of whose partitions holds so many keys and events. The keys
// are numbered through all partitions, and key 7 is "order-7". No events are written for them.
func (s *Scene) Hold(name string, partitions, keys, events int, errorOf func(key int) string) {
	s.tb.Helper()
	const heldType, perRecord = "listener-held", 100
	s.Report(name, Object{"stream": "$all", "failures": "skipped-" + name, "state": "caught up", "problem": "events are held", "picks": true})
	s.write("skipped-"+name+"/held", heldType, Object{"listener": name, "partitions": partitions})
	for p := range partitions {
		changes := make([]Object, events)
		for i := range changes {
			key := p*keys + i%keys
			event := fmt.Sprintf("%d@order-%d", i/keys, key)
			changes[i] = Object{"at": eventstore.After(int64(i)), "key": fmt.Sprint("order-", key), "name": event, "target": event}
			if i < keys {
				changes[i]["error"] = StoreError(fmt.Sprintf("%s/partition-%d", name, p), errorOf(key))
			}
		}
		for n, some := range slices.Collect(slices.Chunk(changes, perRecord)) {
			record := Object{"listener": name, "changes": some}
			if n > 0 {
				record["previous"] = eventstore.At(int64(n - 1))
			}
			s.write(fmt.Sprintf("skipped-%s/held/partition-%d", name, p), heldType, record)
		}
	}
}

// StoreError returns an error message as a listener with a SQL store records it.
func StoreError(checkpoint, text string) string {
	return fmt.Sprintf("transaction: checkpoint %q in table public.checkpoints: %s", checkpoint, text)
}

// Restrict lets only administrators read a stream.
func (s *Scene) Restrict(stream string) {
	s.tb.Helper()
	_, err := s.Client.SetRawMetadata(s.tb.Context(), stream, eventstore.Any, []byte(`{"$acl":{"$r":"$admins"}}`))
	require.NoError(s.tb, err)
}

func (s *Scene) write(stream, typ string, data Object) {
	s.tb.Helper()
	_, err := s.Client.AppendOne(s.tb.Context(), stream, eventstore.Any, eventstore.JSONEvent(typ, data))
	require.NoError(s.tb, err)
}
