package transfer_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/transfer"
)

// The embedded 23.10 counts only the data of an append.
func TestAnEventIsTooLargeAlthoughAnotherIsLargerThroughItsMetadata(t *testing.T) {
	for _, other := range []string{"a-1", "b-1"} {
		withTwo(t, func(t *testing.T, to, from side) {
			from.must(from.AppendOne(t.Context(), "a-1", eventstore.Any, eventstore.EventData{Type: "t", Data: make([]byte, 1_100_000)}))
			from.must(from.AppendOne(t.Context(), other, eventstore.Any, eventstore.EventData{Type: "t", Metadata: bytes.Repeat([]byte{' '}, 1_500_000)}))
			requireRefused(t, to, func() transfer.Job { return job(to, from) }, `"a-1": `+eventstore.ErrTooLarge.Error())
			j := job(to, from)
			j.Select.Exclude = []string{"a-1"}
			from.add("c-1")
			run(t, j)
		})
	}
}

func TestWhatAnOrdinaryUserMayNotWriteIsRefusedFirst(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, to, from side){
		"events":   func(_ *testing.T, _, from side) { from.add("$keys-1") },
		"lock out": func(_ *testing.T, _, from side) { from.add("a-2"); from.setMetadata("a-2", `{"$acl":{"$w":"hr"}}`) },
		"metadata": func(_ *testing.T, to, from side) {
			to.put("$settings", "$settings", `{"$userStreamAcl":{"$mw":"hr"}}`)
			from.setMetadata("a-2", `{"$maxCount":2}`)
		},
		"delete": func(t *testing.T, to, from side) {
			to.put("$settings", "$settings", `{"$userStreamAcl":{"$d":"hr"}}`)
			from.must(from.HardDelete(t.Context(), "a-2", eventstore.Any))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTwo(t, func(t *testing.T, to, from side) {
				user := to.addUser("app")
				newJob := func() transfer.Job {
					j := job(to, from)
					j.To = transfer.ToServer(transfer.Server{Client: to.Client, Calls: user})
					return j
				}
				from.add("a-1")
				prepare(t, to, from)
				requireRefused(t, to, newJob, "use an administrator of the target")
				rest := newJob()
				rest.Select.Streams = []string{"a-1"}
				run(t, rest)
			})
		})
	}
}

func TestAReadOnlyTargetIsRefusedFirst(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.add("a-1")
		c, err := eventstore.Connect(t.Context(), to.server.URL(), eventstore.WithDialer(to.server.Dial), eventstore.WithReadOnly())
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		requireRefused(t, to, func() transfer.Job { return job(side{c, t, to.server}, from) }, "remove readOnly")
	})
}
