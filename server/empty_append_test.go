package server_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// Servers without AppendRecords are those before 26.0.3.
func TestOnlyServersWithAppendRecordsAcceptAnEmptyAppendToADeletedStream(t *testing.T) {
	for without, want := range map[bool]error{false: nil, true: eventstore.ErrStreamDeleted} {
		synctest.Test(t, func(t *testing.T) {
			network, d := memnet.New(), server.Dialect261()
			d.TLS, d.NoAppendRecords = false, without
			s, err := server.Start(server.Config{Listen: network.Listen, NoAuth: true, Dialect: d})
			require.NoError(t, err)
			defer func() { require.NoError(t, s.Close()) }()
			c, err := eventstore.Connect(t.Context(), s.URL(), eventstore.WithDialer(network.Dial))
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			_, err = c.HardDelete(t.Context(), "gone", eventstore.Any)
			require.NoError(t, err)
			_, err = c.Append(t.Context(), "gone", eventstore.Any, nil)
			require.ErrorIs(t, err, want)
		})
	}
}
