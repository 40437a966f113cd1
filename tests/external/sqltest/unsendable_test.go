package sqltest

import (
	"context"
	"database/sql/driver"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

type panickingValue struct{}

func (panickingValue) Value() (driver.Value, error) { panic("no value") }

// senders are the ways in which a handler can pass a statement to its driver.
var senders = map[string]struct {
	kinds []storeKind
	send  func(tx txn, ctx context.Context, statement string, args ...any) error
}{
	"alone": {allDrivers, txn.write},
	"as a query": {[]storeKind{viaSQL, viaPgx}, func(tx txn, ctx context.Context, statement string, args ...any) error {
		if tx, isSQL := tx.(sqlTxn); isSQL {
			return tx.tx.QueryRowContext(ctx, statement, args...).Scan()
		}
		return tx.(pgxTxn).tx.QueryRow(ctx, statement, args...).Scan()
	}},
	"second in a batch": {[]storeKind{viaPgx}, func(tx txn, ctx context.Context, statement string, args ...any) error {
		var batch pgx.Batch
		batch.Queue(`SELECT 1`)
		batch.Queue(statement, args...)
		return tx.(pgxTxn).tx.SendBatch(ctx, &batch).Close()
	}},
	"while rows are open": {[]storeKind{viaQueue}, func(tx txn, ctx context.Context, statement string, args ...any) error {
		rows, _ := tx.(pgxTxn).tx.Query(ctx, `SELECT 1`)
		defer rows.Close()
		return tx.write(ctx, statement, args...)
	}},
}

// pgx closes the connection for some of these statements, which must not look like an outage.
func TestAStatementThatCannotBeSentCountsAgainstItsEvent(t *testing.T) {
	t.Parallel()
	parameters := make([]string, math.MaxUint16+1)
	for i := range parameters {
		parameters[i] = fmt.Sprint("$", i+1)
	}
	modes := []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"}
	for fault, c := range map[string]struct {
		statement string
		args      []any
	}{
		// The simple protocol can send this one, and the server then refuses the negative number.
		"too many parameters": {
			`INSERT INTO effects (n) SELECT unnest(ARRAY[` + strings.Join(parameters, ",") + `]::int[])`,
			slices.Repeat([]any{-1}, len(parameters)),
		},
		"too few arguments":      {addEffect, nil},
		"too many arguments":     {addEffect, []any{1, 2}},
		"a value without a type": {addEffect, []any{struct{}{}}},
		"a value that panics":    {addEffect, []any{panickingValue{}}},
		"a zero byte":            {addEffect + " -- \x00 more", []any{1}},
	} {
		for way, sender := range senders {
			kinds := sender.kinds
			if fault == "a value that panics" && way == "as a query" {
				kinds = []storeKind{viaPgx} // database/sql never unlocks the transaction, as package sqlstore warns
			}
			for _, mode := range testenv.ByLane(modes[:1], modes) {
				each(t, fault+"/"+way+"/"+mode, kinds, func(_ *testing.T, f *fixture) {
					f.append("bad", goodEvent)
					f.follow(f.open(" default_query_exec_mode="+mode), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
						if e.Event.Type == goodEvent {
							return apply(ctx, tx, e)
						}
						return sender.send(tx, ctx, c.statement, c.args...)
					})
					f.requireExact()
				})
			}
		}
	}
}

// pgx reads the rows in a goroutine of its own, where the listener cannot recover.
func TestAPanicInTheRowsOfACopyCountsAgainstItsEvent(t *testing.T) {
	t.Parallel()
	for method, rows := range map[string]func() pgx.CopyFromSource{
		"Next":   func() pgx.CopyFromSource { return pgx.CopyFromFunc(func() ([]any, error) { panic("no row") }) },
		"Values": func() pgx.CopyFromSource { return pgx.CopyFromSlice(1, func(int) ([]any, error) { panic("no row") }) },
	} {
		each(t, method, []storeKind{viaPgx}, func(t *testing.T, f *fixture) {
			f.requireOnlyBadGivenUp("", "bad", func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
				return errorOf(tx.(pgxTxn).tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"n"}, rows()))
			})
			_, reasons := f.givenUp()
			require.Contains(t, reasons[0], "no row")
		})
	}
}
