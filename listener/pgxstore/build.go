package pgxstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// Build is an open [Model]: a schema with its tables and their checkpoint. It has the methods that the queries of sqlc
// need. It is immutable and safe for concurrent use.
type Build struct {
	// Listener keeps the tables up to date once you run it. Its Name is the name of the schema.
	Listener *listener.Listener

	scope  *scope
	tokens []eventsrc.Token
}

// After returns a copy whose queries first wait for these writes, as [eventsrc.WaitFor] does. A zero token, or one of a
// category that the model does not follow, needs no wait. So you can pass whatever a caller has last written.
func (b *Build) After(tokens ...eventsrc.Token) *Build {
	next := *b
	next.tokens = slices.Concat(b.tokens, tokens)
	return &next
}

// Join returns a copy whose queries also see the tables of other models, and wait for them too. They fail if two models
// have different pools, or a table of the same name. Each has its own checkpoint, so one can be ahead of another.
func (b *Build) Join(others ...*Build) *Build {
	next := *b
	builds := b.scope.builds
	for _, other := range others {
		builds = slices.Concat(builds, other.scope.builds)
		next.tokens = slices.Concat(next.tokens, other.tokens)
	}
	next.scope = newScope(builds...)
	return &next
}

// Query is [pgx.Conn.Query] in a read-only transaction in which the model's tables have their plain names. It takes one
// round trip once the connection has seen the SQL, and works behind any pooler. It ignores a mode or formats in args.
//
// It never reads a half-built model: it waits until the model has caught up once, as [listener.ReadyHandler] does, and
// then for the tokens of [Build.After]. So give ctx a deadline. It fails if the build was dropped. Only after
// [listener.Reset] does it see the rows while they are being rebuilt.
func (b *Build) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := b.await(ctx); err != nil {
		return failedRows(err), err
	}
	return b.scope.query(ctx, sql, args)
}

// QueryRow is [Build.Query] for one row.
func (b *Build) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	rows, _ := b.Query(ctx, sql, args...) //nolint:sqlclosecheck // Scan closes them, and returns the error
	return buildRow{rows}
}

// Exec is [Build.Query] without rows, and completes the interface of sqlc. It cannot write either, because the next
// build would lack the change.
func (b *Build) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	rows, _ := b.Query(ctx, sql, args...)
	rows.Close() //nolint:sqlclosecheck // the tag and the error are known only afterwards
	return rows.CommandTag(), rows.Err()
}

// await waits until all builds are ready, and have the writes of the tokens.
func (b *Build) await(ctx context.Context) error {
	if b.scope.err != nil {
		return b.scope.err
	}

	for _, one := range b.scope.builds {
		one.markQueried(ctx)
		if err := one.awaitReady(ctx); err != nil {
			return err
		}
		if err := one.awaitTokens(ctx, b.tokens); err != nil {
			return err
		}
	}
	return nil
}

// awaitReady waits until the build has caught up once since Open, and lacks no event.
func (b *build) awaitReady(ctx context.Context) error {
	for !b.readiness.IsReady() {
		reason := b.refused()
		if reason == nil {
			b.readiness.StartCheck(ctx)
			if b.readiness.Await(ctx) {
				return nil
			}
			reason = b.readiness.Reason()
		}
		if isFinal(reason) || errkind.IsOtherHistory(reason) {
			return fmt.Errorf("pgxstore: the read model %q cannot be queried: %w", b.schema, reason)
		}

		if err := pause.For(ctx, timing.LastPoll); err != nil {
			state := b.view.OwnActivity().Status.State
			return fmt.Errorf("pgxstore: the read model %q has not caught up: %w (this instance is %v)", b.schema, err, state)
		}
	}
	return nil
}

func (b *build) awaitTokens(ctx context.Context, tokens []eventsrc.Token) error {
	for _, token := range tokens {
		category, _, hasKey := strings.Cut(token.Stream, "-")
		if !hasKey || b.model.byCategory[category] == nil {
			continue
		}
		if err := eventsrc.WaitFor(ctx, b.listener, token); err != nil && !errors.Is(err, listener.ErrNotFollowed) {
			return err
		}
	}
	return nil
}

// scope is the builds that a query sees: its own first, and then those of Join.
type scope struct {
	builds  []*build
	schemas string // their names, with commas in between
	enter   string // the result of enterStatement
	err     error  // why they cannot be joined
}

func newScope(builds ...*build) *scope {
	s := &scope{builds: builds}
	owners := make(map[string]*build) // by the names of their tables
	var names []string

	for _, b := range builds {
		if b.pool != builds[0].pool {
			s.err = fmt.Errorf("pgxstore: %w", invalid("the joined models %q and %q have different pools", builds[0].model.name, b.model.name))
		}
		for _, table := range b.tables {
			if other := owners[table]; other != nil && other.schema != b.schema {
				s.err = fmt.Errorf("pgxstore: %w", invalid("the joined models %q and %q both have a table %q", other.model.name, b.model.name, table))
			}
			owners[table] = b
		}
		names = append(names, b.schema)
	}

	s.schemas = strings.Join(names, ", ")
	s.enter = enterStatement(names, builds[0].basePath)
	return s
}
