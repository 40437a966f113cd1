package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestEventsWithMetadata(t *testing.T) {
	c := embedded(t)
	type metadata struct {
		Correlation string `json:"$correlationId"`
	}
	_, err := c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.JSONEvent("opened", 1).WithMetadata(metadata{"c-1"}))
	require.NoError(t, err)
	e, err := c.LastEvent(t.Context(), "s")
	require.NoError(t, err)
	require.JSONEq(t, `{"$correlationId": "c-1"}`, string(e.Event.Metadata))
	_, err = c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.JSONEvent("opened", 1).WithMetadata(func() {}))
	require.ErrorContains(t, err, `encode the metadata of event "opened" as JSON`)
}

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

func TestCloneSharesNoMemory(t *testing.T) {
	c := embedded(t)
	_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(2))
	require.NoError(t, err)
	slice, err := c.ReadPage(t.Context(), "s", eventstore.Start, 2)
	require.NoError(t, err)
	clone := slice.Events[1].Clone()
	require.Equal(t, slice.Events[1], clone)
	slice.Events[1].Event.Data[0] = 'X'
	require.Equal(t, "1", string(clone.Event.Data))
	require.Equal(t, "0", string(slice.Events[0].Event.Data))
}

func TestStreamKey(t *testing.T) {
	for stream, key := range map[string]string{"account-7": "7", "account-eu-7": "eu-7", "user-a@b.c": "a@b.c", "account-": "", "account": ""} {
		event := &eventstore.Event{Stream: stream}
		link := &eventstore.Event{Stream: "$et-opened", Type: "$>", Data: []byte("3@" + stream)}
		for _, e := range []eventstore.ResolvedEvent{{Event: event}, {Event: event, Link: link}, {Link: link}} {
			require.Equal(t, key, e.StreamKey(), stream)
		}
	}
	require.Empty(t, eventstore.ResolvedEvent{}.StreamKey())
}
