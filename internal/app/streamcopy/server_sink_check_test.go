package streamcopy_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// The embedded 23.10 counts only the data of an append.
func TestAnEventIsTooLargeAlthoughAnotherIsLargerThroughItsMetadata(t *testing.T) {
	for _, other := range testenv.ByLane([]string{"b-1"}, []string{"a-1", "b-1"}) {
		withTwo(t, func(t *testing.T, to, from side) {
			from.Must(from.AppendOne(t.Context(), "a-1", eventstore.Any, eventstore.EventData{Type: "t", Data: make([]byte, 1_100_000)}))
			from.Must(from.AppendOne(t.Context(), other, eventstore.Any, eventstore.EventData{Type: "t", Metadata: bytes.Repeat([]byte{' '}, 1_500_000)}))
			requireRefused(t, to, func() copyJob { return job(to, from) }, `"a-1": `+eventstore.ErrTooLarge.Error())
			j := job(to, from)
			j.Select.Exclude = []string{"a-1"}
			from.Add("c-1")
			run(t, j)
		})
	}
}

func TestWhatAnOrdinaryUserMayNotWriteIsRefusedFirst(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, to, from side){
		"events":   func(_ *testing.T, _, from side) { from.Add("$keys-1") },
		"lock out": func(_ *testing.T, _, from side) { from.Add("a-2"); from.PutMetadata("a-2", `{"$acl":{"$w":"hr"}}`) },
		"metadata": func(_ *testing.T, to, from side) {
			to.Put("$settings", "$settings", `{"$userStreamAcl":{"$mw":"hr"}}`)
			from.PutMetadata("a-2", `{"$maxCount":2}`)
		},
		"delete": func(t *testing.T, to, from side) {
			to.Put("$settings", "$settings", `{"$userStreamAcl":{"$d":"hr"}}`)
			from.Must(from.HardDelete(t.Context(), "a-2", eventstore.Any))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTwo(t, func(t *testing.T, to, from side) {
				user := to.AddUser("app")
				newJob := func() copyJob {
					j := job(to, from)
					j.To = streamcopy.Server{Client: to.Client, Calls: user}
					return j
				}
				from.Add("a-1")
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
		from.Add("a-1")
		c, err := eventstore.Connect(t.Context(), to.Server.URL(), eventstore.WithDialer(to.Server.Dial), eventstore.WithReadOnly())
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		requireRefused(t, to, func() copyJob { return job(sideOf(t, c, to.Server), from) }, "remove readOnly")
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
			to, from := sideOf(t, dialed(t, "kurrentdb://admin:changeit@"+host+"?tls=false", proxy.Dial), nil), plainSide(t, "4.1")
			for i := range 400 {
				from.Must(from.AppendOne(t.Context(), fmt.Sprint("a-", i/300*i), eventstore.Any, eventstore.EventData{Type: "added", Data: make([]byte, 1000)}))
			}
			from.Must(from.AppendOne(t.Context(), "large-1", eventstore.Any, eventstore.EventData{Type: "t", Data: make([]byte, 100_000)}))
			requireRefused(t, to, func() copyJob { return job(to, from) }, `"large-1": `+eventstore.ErrTooLarge.Error())
			j := job(to, from)
			j.Select.Exclude, j.Unordered = []string{"large-1"}, unordered
			require.EqualValues(t, 400, run(t, j).Events)
		})
	}
}

func TestACopyOfACategorySeesAllSystemProjectionsOfTheSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "23.10").overGRPC(), plainSide(t, "23.10").overGRPC()
		from.Add("a-1")
		from.PutMetadata("a-1", `{"$acl":{"$r":"hr"}}`)
		from.Put("$projections-$streams", "$ProjectionUpdated", `{"enabled":true}`)
		from.Put("$projections-$stream_by_category", "$ProjectionUpdated", `{"enabled":true}`)
		to.Put("$projections-$streams", "$ProjectionUpdated", `{"enabled":true}`)
		to.Put("$projections-$stream_by_category", "$ProjectionUpdated", `{"enabled":false}`)

		j := job(to, from)
		j.AcceptAccess = false
		j.Select.Category = "a"
		require.Contains(t, notes(run(t, j)), "$stream_by_category")
	})
}
