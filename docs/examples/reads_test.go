package examples_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/subscription"
)

// The code of reference/reads.md.

func printAccount(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

// printPeriod prints the events that were created from begin on, and before end.
func printPeriod(ctx context.Context, client *eventstore.Client, begin, end time.Time) error {
	from, err := subscription.Since(ctx, client, "account-7", begin)
	if err != nil {
		return err
	}
	for e, err := range client.ReadStream(ctx, "account-7", from) {
		if err != nil {
			return err
		}
		if !e.Original().Created.Before(end) {
			break
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

func TestAPeriodIncludesItsBeginningButNotItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		start := time.Now()
		for _, eventType := range []string{"opened", "deposited", "withdrawn", "closed"} {
			appendTypes(t, client, "account-7", eventType)
			time.Sleep(time.Minute)
		}

		printed := standardOutputOf(t, func() {
			require.NoError(t, printPeriod(t.Context(), client, start.Add(time.Minute), start.Add(3*time.Minute)))
		})
		require.Equal(t, "1 deposited\n2 withdrawn\n", printed)
	})
}

// printStreams takes each name from the data of a link, such as "0@account-7", because the link's target may be deleted.
func printStreams(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "$streams", eventstore.Start, eventstore.RawLinks()) {
		if err != nil {
			return err
		}
		_, name, _ := strings.Cut(string(e.Original().Data), "@")
		fmt.Println(name)
	}
	return nil
}

func TestTheListOfStreamsIncludesDeletedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
		appendTypes(t, client, "account-7", "opened", "closed")
		appendTypes(t, client, "user-zoë@example.org", "noted")
		time.Sleep(time.Second) // for the projections
		_, err := client.Delete(t.Context(), "account-7", eventstore.Any)
		require.NoError(t, err)
		time.Sleep(time.Second)

		printed := standardOutputOf(t, func() { require.NoError(t, printStreams(t.Context(), client)) })
		require.Equal(t, "account-7\nuser-zoë@example.org\n$$account-7\n", printed)
	})
}

func printAllAccounts(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category("account")) {
		if err != nil {
			return err
		}
		fmt.Println(e.Position, e.Event.Stream, e.Event.Type)
	}
	return nil
}

func countEvents(ctx context.Context, client *eventstore.Client) (int, error) {
	count := 0
	for _, err := range client.ReadAll(ctx, eventstore.Start, eventstore.ExcludeSystemEvents()) {
		if err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

func TestCountingAllLeavesOutLinksAndIncludesDeletedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
		placeOrders(t, client, 3)
		_, err := client.Delete(t.Context(), "orders", eventstore.Any)
		require.NoError(t, err)
		time.Sleep(time.Second) // for the projections
		count, err := countEvents(t.Context(), client)
		require.NoError(t, err)
		require.Equal(t, 3, count)
	})
}

func TestReadingAStreamAndACategory(t *testing.T) {
	ctx := t.Context()
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	require.ErrorIs(t, printAccount(ctx, client), eventstore.ErrStreamNotFound)

	appendTypes(t, client, "account-7", "opened")
	appendTypes(t, client, "order-1", "placed")
	appendTypes(t, client, "account-8", "opened")
	appendTypes(t, client, "account-7", "closed")

	printed := standardOutputOf(t, func() { require.NoError(t, printAccount(ctx, client)) })
	require.Equal(t, "0 opened\n1 closed\n", printed)

	printed = standardOutputOf(t, func() { require.NoError(t, printAllAccounts(ctx, client)) })
	require.Regexp(t, `^\S+ account-7 opened\n\S+ account-8 opened\n\S+ account-7 closed\n$`, printed)
}

// standardOutputOf returns what run prints. It replaces os.Stdout, so a parallel test must not call it.
func standardOutputOf(t *testing.T, run func()) string {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "stdout"))
	require.NoError(t, err)
	defer file.Close()

	original := os.Stdout
	os.Stdout = file
	defer func() { os.Stdout = original }()
	run()

	printed, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	return string(printed)
}

func printLatestTwo(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.End, eventstore.Backward(), eventstore.Limit(2)) {
		if err != nil {
			return err
		}
		var change Change
		if err := e.Event.Decode(&change); err != nil {
			return err
		}
		fmt.Println(e.Event.Number, change.Amount)
	}
	return nil
}

func TestReadingTheLatestEvents(t *testing.T) {
	ctx, client := t.Context(), eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	require.NoError(t, appendTwoChanges(ctx, client))
	require.NoError(t, appendADepositTwice(ctx, client))
	require.Equal(t, "2 50\n1 -30\n", standardOutputOf(t, func() { require.NoError(t, printLatestTwo(ctx, client)) }))
}

func printLinksOfAccounts(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "$ce-account", eventstore.Start) {
		if err != nil {
			return err
		}
		if e.Event == nil {
			continue // the link's target was removed
		}
		fmt.Println(e.Link.Number, e.Event.Stream, e.Event.Number)
	}
	return nil
}

func TestALinkToARemovedEventHasNoTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
		appendTypes(t, client, "account-8", "opened")
		appendTypes(t, client, "account-7", "opened", "closed")
		time.Sleep(time.Second) // for the projections
		require.NoError(t, client.TruncateBefore(t.Context(), "account-7", 1))

		printed := standardOutputOf(t, func() { require.NoError(t, printLinksOfAccounts(t.Context(), client)) })
		require.Equal(t, "0 account-8 0\n2 account-7 1\n", printed)
	})
}
