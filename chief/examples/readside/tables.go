package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
)

// In both tables, a row records the revision of the event that produced it. Amounts are in cents.
const createTables = `
CREATE TABLE IF NOT EXISTS bank_accounts (
	account  text PRIMARY KEY,
	revision bigint NOT NULL,
	owner    text NOT NULL,
	balance  bigint NOT NULL
);
CREATE TABLE IF NOT EXISTS bank_bookings (
	account  text,
	revision bigint,
	amount   bigint NOT NULL,
	PRIMARY KEY (account, revision)
)`

// saveAccount inserts or updates an account. The WHERE clause keeps a redelivered event from overwriting a newer
// balance.
const saveAccount = `
INSERT INTO bank_accounts (account, revision, owner, balance) VALUES ($1, $2, $3, $4)
ON CONFLICT (account) DO UPDATE SET revision = excluded.revision, owner = excluded.owner, balance = excluded.balance
WHERE bank_accounts.revision < excluded.revision`

// saveBooking inserts one booking per event, and ignores duplicates. If you also maintain a running total, update it
// only when this statement has inserted a row.
const saveBooking = `
INSERT INTO bank_bookings (account, revision, amount) VALUES ($1, $2, $3)
ON CONFLICT (account, revision) DO NOTHING`

// tables is the read handler. It keeps the PostgreSQL tables up to date.
type tables struct{ db *pgxpool.Pool }

// handle stores an event of an account. A redelivered event has no effect, even if it arrives after newer ones.
func (t tables) handle(ctx context.Context, event proto.Message, account *bankpb.BankAccount, meta *chiefpb.MetaData) error {
	var amount int64
	switch e := event.(type) {
	case *bankpb.AccountOpened:
		amount = e.GetBalance()
	case *bankpb.AccountCredited:
		amount = e.GetAmount()
	case *bankpb.AccountDebited:
		amount = -e.GetAmount()
	default:
		return fmt.Errorf("unknown event %T: add it to the read handler", event)
	}

	id, revision := meta.GetEntityId(), meta.GetRevisionNumber()
	return pgx.BeginFunc(ctx, t.db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, saveAccount, id, revision, account.GetAccountOwner(), account.GetAccountBalance()); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, saveBooking, id, revision, amount)
		return err
	})
}
