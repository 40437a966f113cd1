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
				names, err = s.names(ctx, tx, last)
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

// names returns one page of stream names in sorted order, starting after the given name.
func (s *Storage) names(ctx context.Context, tx sqltx.Querier, last string) (names []string, err error) {
	rows, err := tx.QueryContext(ctx, s.sql.names, last, namesPerPage)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()

	for rows.Next() {
		var name string
		if err := rows.Scan(&name); err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return names, rows.Err()
}
