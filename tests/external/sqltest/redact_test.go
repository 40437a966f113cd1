package sqltest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

const secret = "23.07.1984"

// quotingFailures are handlers whose errors quote secret, although they do not mention it themselves.
var quotingFailures = map[string]func(context.Context, txn) error{
	"a data exception": func(ctx context.Context, tx txn) error { return tx.write(ctx, `SELECT $1::text::date`, secret) },
	"an error that is not wrapped": func(ctx context.Context, tx txn) error {
		return fmt.Errorf("add the customer: %s", tx.exec(ctx, `SELECT $1::text::date`, secret).Error())
	},
	"a panic": func(ctx context.Context, tx txn) error { panic(tx.exec(ctx, `SELECT $1::text::date`, secret)) },
	"an encoding error": func(ctx context.Context, tx txn) error {
		return tx.write(ctx, addEffect, struct{ Born string }{secret})
	},
	"COPY": func(ctx context.Context, tx txn) error {
		return tx.insert(ctx, "effects", []string{"n"}, [][]any{{struct{ Born string }{secret}}})
	},
}

// storedTexts returns the data and metadata of all events in the log, including truncated ones.
func (f *fixture) storedTexts() string {
	var all strings.Builder
	admin := eventstore.As("admin", "changeit")
	for e, err := range f.client.ReadAll(f.t.Context(), eventstore.Start, admin, eventstore.RawLinks()) {
		require.NoError(f.t, err)
		fmt.Fprintf(&all, "%s %s %s\n", e.Event.Stream, e.Event.Data, e.Event.Metadata)
	}
	return all.String()
}

func TestStoredErrorsQuoteNoValues(t *testing.T) {
	t.Parallel()
	policies := map[string]listener.Policy{"hold": listener.RetryThenHold(1), "skip": listener.RetryThenSkip(1)}
	for name, fail := range quotingFailures {
		each(t, name, bothStores, func(t *testing.T, f *fixture) {
			h := func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error { return fail(ctx, tx) }
			f.write(1)
			s := f.open("")
			for name, policy := range policies {
				cfg := strict()
				cfg.Name, cfg.OnFailure = name, policy
				l := f.follow(s, cfg, h)
				f.await("the record", func() bool { return l.Status().Held != nil || l.Status().GivenUp > 0 })
			}
			cfg := strict()
			cfg.OnFailure, cfg.Report = listener.RetryThenStop(1), true
			require.ErrorContains(t, f.runToEnd(cfg, h), secret, "a returned error stays whole")

			stored := f.storedTexts()
			require.NotContains(t, stored, secret)
			for _, stream := range []string{"skipped-hold/held", "skipped-skip", "listener_report-" + checkpoint} {
				require.Regexp(t, stream+" .*see the log for the value", stored)
			}
		})
	}
}
