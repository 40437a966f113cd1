package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/feed"
)

// articleIndex is a full-text index in SQLite. Each rebuild creates a new generation of the index, which is a table
// such as articles_1. The table holds the text of each article under the article's number as its rowid.
type articleIndex struct{ db *sql.DB }

func openIndex(ctx context.Context, db *sql.DB) (*articleIndex, error) {
	const create = `CREATE TABLE IF NOT EXISTS generations (number INTEGER PRIMARY KEY, live BOOLEAN NOT NULL DEFAULT FALSE)`
	_, err := db.ExecContext(ctx, create)
	return &articleIndex{db}, err
}

// in substitutes a generation's number for {n} in a statement.
func in(generation int, statement string) string {
	return strings.ReplaceAll(statement, "{n}", fmt.Sprint(generation))
}

// Generations lists the generations that exist, and reports which one is live, that is, answers searches.
func (x *articleIndex) Generations(ctx context.Context) (live int, others []int, err error) {
	rows, err := x.db.QueryContext(ctx, `SELECT number, live FROM generations`)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = rows.Close() }()

	for rows.Next() {
		var number int
		var isLive bool
		if err := rows.Scan(&number, &isLive); err != nil {
			return 0, nil, err
		}
		if isLive {
			live = number
		} else {
			others = append(others, number)
		}
	}
	return live, others, rows.Err()
}

// Create creates an empty table for a generation.
func (x *articleIndex) Create(ctx context.Context, generation int) error {
	return x.inTx(ctx, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, in(generation, `DROP TABLE IF EXISTS articles_{n};
			CREATE VIRTUAL TABLE articles_{n} USING fts5(text, tokenize = porter);
			INSERT OR REPLACE INTO generations (number) VALUES ({n})`))
		return err
	})
}

// Write inserts or replaces the rows of changed articles, and removes those of deleted ones.
func (x *articleIndex) Write(ctx context.Context, generation int, articles []feed.Value[Article]) error {
	return x.inTx(ctx, func(tx *sql.Tx) error {
		for _, a := range articles {
			var err error
			if a.Exists() {
				upsert := in(generation, `INSERT OR REPLACE INTO articles_{n} (rowid, text) VALUES (?, ?)`)
				_, err = tx.ExecContext(ctx, upsert, a.Key, a.Value.Text)
			} else {
				_, err = tx.ExecContext(ctx, in(generation, `DELETE FROM articles_{n} WHERE rowid = ?`), a.Key)
			}
			if err != nil {
				return fmt.Errorf("article %s: %w", a.Key, err)
			}
		}
		return nil
	})
}

// Switch makes a generation the one that answers searches.
func (x *articleIndex) Switch(ctx context.Context, generation int) error {
	_, err := x.db.ExecContext(ctx, `UPDATE generations SET live = (number = ?)`, generation)
	return err
}

// Delete drops a generation's table.
func (x *articleIndex) Delete(ctx context.Context, generation int) error {
	return x.inTx(ctx, func(tx *sql.Tx) error {
		drop := in(generation, `DROP TABLE IF EXISTS articles_{n}; DELETE FROM generations WHERE number = {n}`)
		_, err := tx.ExecContext(ctx, drop)
		return err
	})
}

// find returns the articles that contain all the words, best matches first.
func (x *articleIndex) find(ctx context.Context, words []string) (found []string, err error) {
	query := make([]string, len(words))
	for i, word := range words {
		query[i] = `"` + strings.ReplaceAll(word, `"`, `""`) + `"`
	}

	// Use a transaction, so that a rebuild cannot drop the live index table between our looking it up and querying it.
	err = x.inTx(ctx, func(tx *sql.Tx) error {
		var live int
		err := tx.QueryRowContext(ctx, `SELECT number FROM generations WHERE live`).Scan(&live)
		if errors.Is(err, sql.ErrNoRows) {
			return errors.New("the index is not complete yet")
		}
		if err != nil {
			return err
		}

		statement := in(live, `SELECT rowid || ': ' || text FROM articles_{n} WHERE text MATCH ? ORDER BY rank LIMIT 10`)
		rows, err := tx.QueryContext(ctx, statement, strings.Join(query, " "))
		if err != nil {
			return err
		}
		defer func() { _ = rows.Close() }()

		for rows.Next() {
			var article string
			if err := rows.Scan(&article); err != nil {
				return err
			}
			found = append(found, article)
		}
		return rows.Err()
	})
	return found, err
}

// inTx calls do in a transaction, which it commits unless do returns an error.
func (x *articleIndex) inTx(ctx context.Context, do func(tx *sql.Tx) error) error {
	tx, err := x.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()

	if err := do(tx); err != nil {
		return err
	}
	return tx.Commit()
}
