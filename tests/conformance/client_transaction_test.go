package conformance_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestClientTransaction(t *testing.T) {
	ctx := testContext(t)
	srv := serve(t)
	client, other := srv.Client(t), srv.Client(t)
	stream := newStream("transaction")
	tx, err := client.StartTransaction(ctx, stream, eventstore.NoStream)
	require.NoError(t, err)
	require.NoError(t, tx.Write(ctx, numbered(0, 2)))
	require.NoError(t, other.ContinueTransaction(tx.ID()).Write(ctx, numbered(2, 1)))
	require.NoError(t, tx.Write(ctx, nil))
	_, err = client.ReadEvent(ctx, stream, eventstore.End)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound, "the events must not be visible before the commit")
	result, err := tx.Commit(ctx)
	require.NoError(t, err)
	require.Equal(t, []eventstore.ExpectedVersion{0, 2}, []eventstore.ExpectedVersion{result.First, result.Last})
	require.Positive(t, result.Position.Commit)
	page, err := client.ReadPage(ctx, stream, eventstore.Start, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 3)
	for i, e := range page.Events {
		isNumbered(t, i, e)
	}
	first := result.Position
	result, err = tx.Commit(ctx)
	require.NoError(t, err, "again")
	require.Equal(t, []eventstore.ExpectedVersion{0, 2}, []eventstore.ExpectedVersion{result.First, result.Last})
	if !since(t, "20.10") {
		require.Equal(t, eventstore.Position{Commit: -1, Prepare: -1}, result.Position)
		return
	}
	// Later servers return where the last event was written, which is before the commit.
	require.Equal(t, result.Position.Prepare, result.Position.Commit)
	require.Greater(t, result.Position.Commit, tx.ID())
	require.Less(t, result.Position.Commit, first.Commit)
}

func TestClientTransactionErrors(t *testing.T) {
	ctx := testContext(t)
	client := serve(t).Client(t)
	stream := newStream("transaction")
	tx, err := client.StartTransaction(ctx, stream, 7)
	require.NoError(t, err, "the server checks the expected version at the commit")
	require.NoError(t, tx.Write(ctx, numbered(0, 1)))
	_, err = tx.Commit(ctx)
	var wrong *eventstore.WrongExpectedVersionError
	require.ErrorAs(t, err, &wrong)
	require.EqualValues(t, 7, wrong.Expected)
	require.False(t, eventstore.MaybeApplied(err))
	// From 20.6 on, a real server does not reply if the id is inside its log. TestUnknownTransactions has such ids.
	_, err = client.ContinueTransaction(math.MaxInt64).Commit(ctx)
	require.ErrorIs(t, err, eventstore.ErrAccessDenied, "the transaction does not exist")

	for name, err := range map[string]error{
		"a version that transactions do not know": second(client.StartTransaction(ctx, stream, eventstore.StreamExists)),
		"no stream":               second(client.StartTransaction(ctx, "", eventstore.Any)),
		"a negative ID, write":    client.ContinueTransaction(-1).Write(ctx, numbered(0, 1)),
		"a negative ID, commit":   second(client.ContinueTransaction(-1).Commit(ctx)),
		"an event without a type": tx.Write(ctx, []eventstore.EventData{{}}),
	} {
		require.ErrorIs(t, err, eventstore.ErrArgument, name)
	}
}

func second[T any](_ T, err error) error { return err }
