package table

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// Open returns the store in an existing table.
func Open[T any](ctx context.Context, db Database[T], name string) (*Store[T], error) {
	s, quoted, err := connect(ctx, db, name)
	if err != nil {
		return nil, err
	}
	if err := s.find(ctx, quoted); err != nil {
		return nil, fmt.Errorf("table %s does not exist or has the wrong columns; create it with CreateTable: %w", name, err)
	}
	return s, nil
}

// Create creates a table unless its name already leads to one. CREATE TABLE IF NOT EXISTS is not enough, because it looks
// only at the first schema of the search path, where a new empty table would hide the one that other programs use.
func Create[T any](ctx context.Context, db Database[T], name string) error {
	s, quoted, err := connect(ctx, db, name)
	if err != nil {
		return err
	}
	err = s.find(ctx, quoted)
	if errors.Is(err, errNoTable) {
		err = db.Do(ctx, func(tx T) error { return db.Exec(ctx, tx, s.sql.create) })
		if err != nil && s.find(ctx, quoted) == nil {
			return nil // PostgreSQL returns an error if two processes create the table at the same time
		}
	}
	if err != nil && !errors.Is(err, errColumns) {
		return fmt.Errorf("create table %s: %w", name, err)
	}
	return nil
}

// connect returns a store whose table may not exist, if the database understands the dialect.
func connect[T any](ctx context.Context, db Database[T], name string) (s *Store[T], quoted string, err error) {
	quoted, err = quote(name)
	if err != nil {
		return nil, "", err
	}
	s = &Store[T]{db: db, table: name, sql: newStatements(quoted, db.IsSQLite())}
	dialect := "PostgreSQL"
	if db.IsSQLite() {
		dialect, s.turns = "SQLite", newTurns()
	}
	if err := s.read(ctx, s.sql.clock, nil, new(int64)); err != nil {
		return nil, "", fmt.Errorf("read the database clock; check that the database matches the dialect %s: %w", dialect, err)
	}
	return s, quoted, nil
}

var (
	errNoTable = errors.New("no such table")
	errColumns = errors.New("the table cannot be read")
)

// find checks the table. From then on the statements name its schema, so that the search path of a handler cannot redirect them.
func (s *Store[T]) find(ctx context.Context, quoted string) error {
	if !s.db.IsSQLite() {
		err := s.read(ctx, qualify, []any{quoted}, &quoted)
		if errors.Is(err, sql.ErrNoRows) {
			return errNoTable
		}
		if err != nil {
			return err
		}
		s.sql = newStatements(quoted, false)
	}
	err := s.read(ctx, s.sql.probe, nil)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return nil
	case containsAny(err, errNoTable.Error()): // as SQLite says it
		return errNoTable
	case containsAny(err, "no such column"), isState(err, "42"):
		return fmt.Errorf("%w: %w", errColumns, err)
	}
	return err
}
