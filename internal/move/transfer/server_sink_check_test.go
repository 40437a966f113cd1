package transfer_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/move/transfer"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// The embedded 23.10 counts only the data of an append.
func TestAnEventIsTooLargeAlthoughAnotherIsLargerThroughItsMetadata(t *testing.T) {
	for _, other := range testenv.ByLane([]string{"b-1"}, []string{"a-1", "b-1"}) {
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
					j.To = transfer.ToServer(streamcopy.Server{Client: to.Client, Calls: user})
					return j
				}
				from.add("a-1")
				prepare(t, to, from)
				requireRefused(t, to, newJob, "connect to the target as an admin")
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

// A proxy stands in for a server with a low MaxAppendSize.
func TestALowLimitForAppendsIsFoundFirst(t *testing.T) {
	for _, unordered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			s, err := server.Start(server.Config{Listen: network.Listen})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, s.Close()) })
			host := strings.TrimPrefix(s.HTTPURL(), "http://")
			proxy := grpcproxy.Start(t, network.Dial, host, grpcproxy.Limits{Body: 64 << 10})
			to, from := side{Client: dialed(t, "kurrentdb://admin:changeit@"+host+"?tls=false", proxy.Dial), t: t}, plainSide(t, "4.1")
			for i := range 400 {
				from.must(from.AppendOne(t.Context(), fmt.Sprint("a-", i/300*i), eventstore.Any, eventstore.EventData{Type: "added", Data: make([]byte, 1000)}))
			}
			from.must(from.AppendOne(t.Context(), "large-1", eventstore.Any, eventstore.EventData{Type: "t", Data: make([]byte, 100_000)}))
			requireRefused(t, to, func() transfer.Job { return job(to, from) }, `"large-1": `+eventstore.ErrTooLarge.Error())
			j := job(to, from)
			j.Select.Exclude, j.Unordered = []string{"large-1"}, unordered
			require.EqualValues(t, 400, run(t, j).Events)
		})
	}
}
