package consumer_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/consumer"
)

func TestCall(t *testing.T) {
	broken := errors.New("broken")
	require.NoError(t, consumer.Call(func() error { return nil }))
	require.Equal(t, broken, consumer.Call(func() error { return broken }))

	err := consumer.Call(func() error { panic(broken) })
	require.ErrorIs(t, err, broken, "a panic with an error wraps it")
	var panicked *eventstore.PanicError
	require.ErrorAs(t, err, &panicked)
	require.Contains(t, string(panicked.Stack), "consumer_test.go")

	err = consumer.Call(func() error { panic("no error") })
	require.EqualError(t, err, "the handler panicked: no error")
	require.NoError(t, errors.Unwrap(err))
}

func TestFilter(t *testing.T) {
	accounts, empty := eventstore.StreamPrefix("account-"), eventstore.Filter{}
	account := &eventstore.Event{Stream: "account-1"}

	f, err := consumer.Filter("s", eventstore.Filter{}, nil)
	require.NoError(t, err)
	require.Nil(t, f)
	f, err = consumer.Filter("s", accounts, nil)
	require.NoError(t, err)
	require.True(t, f.Match(account))
	f, err = consumer.Filter("s", eventstore.Filter{}, &accounts)
	require.NoError(t, err)
	require.True(t, f.Match(account))

	_, err = consumer.Filter("s", accounts, &accounts)
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "Where and Filter are both set")
	_, err = consumer.Filter("s", eventstore.StreamRegexp("("), nil)
	require.ErrorIs(t, err, eventstore.ErrArgument)
	_, err = consumer.Filter("s", eventstore.Filter{}, &empty)
	require.ErrorIs(t, err, eventstore.ErrArgument, "a pointer to an empty filter is a mistake")
}

func TestMatches(t *testing.T) {
	f := eventstore.StreamPrefix("account-")
	account, link := &eventstore.Event{Stream: "account-1"}, &eventstore.Event{Stream: "$ce-account"}
	for name, tt := range map[string]struct {
		e    eventstore.ResolvedEvent
		want bool
	}{
		"event":                     {eventstore.ResolvedEvent{Event: account}, true},
		"event of another stream":   {eventstore.ResolvedEvent{Event: link}, false},
		"link":                      {eventstore.ResolvedEvent{Event: account, Link: link}, true},
		"link without a target":     {eventstore.ResolvedEvent{Link: link}, false},
		"link in $all":              {eventstore.ResolvedEvent{Event: account, Link: link, All: true}, false},
		"link to another, in $all":  {eventstore.ResolvedEvent{Event: link, Link: account, All: true}, true},
		"event of $all":             {eventstore.ResolvedEvent{Event: account, All: true}, true},
		"event of another, in $all": {eventstore.ResolvedEvent{Event: link, All: true}, false},
	} {
		require.Equal(t, tt.want, consumer.Matches(&f, &tt.e), name)
		require.True(t, consumer.Matches(nil, &tt.e), name)
	}
}

func TestNextNumber(t *testing.T) {
	for from, want := range map[eventstore.Checkpoint]int64{
		eventstore.Start: 0, eventstore.End: 0, eventstore.At(0): 0, eventstore.After(0): 1, eventstore.At(7): 7, eventstore.After(7): 8,
		eventstore.AfterPosition(eventstore.Position{Commit: 7}): 0,
	} {
		require.Equal(t, want, consumer.NextNumber(from), from.String())
	}
}
