package sqlstorage

import (
	"context"
	"errors"
	"iter"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/sqltx"
)

// namesPerPage is the page size for listing stream names.
const namesPerPage = 1000

// Streams implements eventsrc.Lister. It reads the names of all streams.
func (s *Storage) Streams(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for last, more := "", true; more; {
			var names []string
			err := s.read(ctx, prefix, func(tx sqltx.Querier) (err error) {
				names, err = queryStrings(ctx, tx, s.sql.names, last, namesPerPage)
				return err
			})
			if err != nil {
				yield("", err)
				return
			}

			for _, last = range names {
				if strings.HasPrefix(last, prefix) && !yield(last, nil) {
					return
				}
			}
			more = len(names) == namesPerPage
		}
	}
}

// queryStrings returns the results of a query that has one column of text.
func queryStrings(ctx context.Context, tx sqltx.Querier, query string, args ...any) (texts []string, err error) {
	rows, err := tx.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	for rows.Next() {
		var text string
		if err := rows.Scan(&text); err != nil {
			return nil, err
		}
		texts = append(texts, text)
	}
	return texts, rows.Err()
}
