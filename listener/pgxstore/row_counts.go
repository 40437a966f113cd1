package pgxstore

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrRowCount means that a statement of [Tx.QueueOne] has affected no row, or several. It does not match pgx.ErrNoRows, because the
// handler's next QueryRow can return it, and would seem to have found nothing.
var ErrRowCount = errors.New("expected one affected row")

// rowCounts finds the results of Tx.QueueOne among those of a transaction, which arrive in the order of their statements.
type rowCounts struct {
	answered  int // counts all statements of the queue
	unchecked []expectedRow
	texts     []string // of the statements that are not answered yet
}

type expectedRow struct {
	number int // of the statement, counted from 1
	text   string
}

// addOne appends a statement that must affect one row. It can note that afterwards, because add reads only the results of earlier chunks.
func (q *queue) addOne(text string, args []any) {
	q.add(text, args)
	switch {
	case q.err != nil:
	case q.isBusy():
		q.delayed = append(q.delayed, func() error {
			q.counts.expectOne(text)
			return nil
		})
	default:
		q.counts.expectOne(text)
	}
}

// add is called for each statement that is sent.
func (c *rowCounts) add(text string) {
	c.texts = append(c.texts, text)
}

// expectOne applies to the statement that was sent last.
func (c *rowCounts) expectOne(text string) {
	sent := c.answered + len(c.texts)
	c.unchecked = append(c.unchecked, expectedRow{sent, text})
}

// check is called with the result of each statement.
func (c *rowCounts) check(tag pgconn.CommandTag) error {
	c.answered++
	c.texts = c.texts[1:]
	if len(c.unchecked) == 0 || c.unchecked[0].number != c.answered {
		return nil
	}
	text := c.unchecked[0].text
	c.unchecked = c.unchecked[1:]
	if tag.RowsAffected() == 1 {
		return nil
	}
	// The statement comes last. It may contain values, so a stored error is cut before it.
	return fmt.Errorf("%w, but got %d in the queued statement %q", ErrRowCount, tag.RowsAffected(), text)
}
