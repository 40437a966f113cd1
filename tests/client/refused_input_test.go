package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

type (
	hiddenCents  struct{ cents int }
	pointerCents struct{ cents int }
	failureNote  struct{ Cause error }
	recursive    struct {
		*recursive
		Note map[string]string
	}
)

func (c *pointerCents) MarshalJSON() ([]byte, error) { return json.Marshal(c.cents) }

func TestJSONEventRefusesWhatItWouldChange(t *testing.T) {
	for name, tt := range map[string]struct {
		value any
		cause string
	}{
		"bytes":                   {[]byte(`{"a":1}`), "json.RawMessage"},
		"only unexported fields":  {hiddenCents{1}, "the field cents"},
		"a pointer to them":       {&hiddenCents{1}, "the field cents"},
		"embedded":                {struct{ hiddenCents }{hiddenCents{1}}, "the field hiddenCents"},
		"in a list":               {struct{ Lines []hiddenCents }{[]hiddenCents{{}, {1}}}, "the field Lines[].cents"},
		"a method of the pointer": {pointerCents{1}, "use a pointer"},
		"an error":                {failureNote{errors.New("no")}, "its Error method"},
		"an error without fields": {failureNote{context.DeadlineExceeded}, "its Error method"},
		"an embedded error":       {struct{ failureNote }{failureNote{errors.New("no")}}, "its Error method"},
		"an error in a map":       {map[string]any{"cause": fmt.Errorf("a: %w", context.Canceled)}, "its Error method"},
	} {
		for _, e := range []eventstore.EventData{eventstore.JSONEvent("paid", tt.value), eventstore.JSONEvent("paid", 1).WithMetadata(tt.value)} {
			require.ErrorIs(t, e.Err(), eventstore.ErrArgument, name)
			require.ErrorContains(t, e.Err(), tt.cause, name)
		}
	}
}

func TestJSONEventStoresWhatItKeeps(t *testing.T) {
	locked := &struct {
		Mu   sync.Mutex
		Tags map[string]int
	}{Tags: map[string]int{}}
	locked.Mu.Lock()
	defer locked.Mu.Unlock()

	for _, v := range []any{
		nil,
		"{}",
		struct{}{},
		hiddenCents{},
		json.RawMessage(`{}`),
		locked,
		[]any{&pointerCents{1}, struct{}{}, failureNote{}},
		recursive{recursive: &recursive{}, Note: map[string]string{}},
		struct {
			hiddenCents
			Photo []byte
			Rest  struct{}
		}{hiddenCents: hiddenCents{1}, Photo: []byte("a")},
	} {
		want, err := json.Marshal(v)
		require.NoError(t, err)
		e := eventstore.JSONEvent("paid", v)
		require.NoError(t, e.Err(), "%T", v)
		require.Equal(t, want, e.Data)
	}
}

func TestAReadIgnoresNoFilter(t *testing.T) {
	c := embedded(t)
	for name, tt := range map[string]struct {
		first, second eventstore.Filter
		isRefused     bool
	}{
		"two kinds":                 {eventstore.StreamPrefix("acme-"), eventstore.EventTypePrefix("paid"), true},
		"two categories":            {eventstore.Category("a"), eventstore.Category("b"), true},
		"prefixes that look alike":  {eventstore.StreamPrefix("a b"), eventstore.StreamPrefix("a", "b"), true},
		"a prefix after a category": {eventstore.Category("a"), eventstore.StreamPrefix("a-"), true},
		"the same twice":            {eventstore.Category("a"), eventstore.Category("a"), false},
		"a category narrows":        {eventstore.ExcludeSystemEvents(), eventstore.Category("a"), false},
	} {
		_, err := c.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 10, tt.first, tt.second)
		if tt.isRefused {
			require.ErrorIs(t, err, eventstore.ErrArgument, name)
		} else {
			require.NoError(t, err, name)
		}
	}
}

func TestATruncationStopsAtTheEndInEachDialect(t *testing.T) {
	for _, name := range server.DialectNames() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialect, err := server.ParseDialect(name)
				require.NoError(t, err)
				dialect.TLS = false
				srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
				overGRPC, err := eventstore.Connect(t.Context(), strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1)+"?tls=false",
					eventstore.WithDialer(srv.Dial), eventstore.WithCredentials("admin", "changeit"))
				require.NoError(t, err)
				defer func() { require.NoError(t, overGRPC.Close()) }()

				for stream, c := range map[string]*eventstore.Client{"tcp": srv.Client(t), "grpc": overGRPC} {
					require.ErrorIs(t, c.TruncateBefore(t.Context(), stream, 1), eventstore.ErrStreamNotFound, stream)
					_, err = c.Append(t.Context(), stream, eventstore.NoStream, numbered(3))
					require.NoError(t, err)

					require.ErrorIs(t, c.TruncateBefore(t.Context(), stream, 4), eventstore.ErrArgument, stream)
					require.NoError(t, c.TruncateBefore(t.Context(), stream, 3))
					require.ErrorIs(t, c.TruncateBefore(t.Context(), stream, 4), eventstore.ErrArgument, "%s, all hidden", stream)

					_, err = c.Append(t.Context(), stream, 2, numbered(1))
					require.NoError(t, err)
					require.Equal(t, []int64{3}, visible(t, c, stream))
				}
			})
		})
	}
}

func TestATransactionLosesNoWriteToItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.ForceEmbedded())
		c := srv.Client(t)
		tx, err := c.StartTransaction(t.Context(), "s", eventstore.NoStream)
		require.NoError(t, err)

		// The server declines the write once, so that a commit could overtake it.
		var once sync.Once
		srv.Intercept(func(f *eventstoretest.Frame) (fault eventstoretest.Fault) {
			if f.Command == messages.TransactionWrite {
				once.Do(func() { fault = eventstoretest.TooBusy() })
			}
			return fault
		})
		go func() { assert.NoError(t, tx.Write(t.Context(), numbered(2))) }()
		time.Sleep(time.Microsecond)

		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1}, visible(t, c, "s"))
		require.ErrorIs(t, tx.Write(t.Context(), numbered(1)), eventstore.ErrInvalidTransaction)
	})
}
