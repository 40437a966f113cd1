package pgxstore

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A chunk is full with this many statements or bytes.
const (
	chunkStatements = 500
	chunkBytes      = 1 << 20
)

// chunksAhead is how many chunks the database may have while the next one is filled. One is done too soon to cover a round trip.
const chunksAhead = 3

// maxStatements is how many different statements a transaction prepares, and a store remembers, before it starts over.
const maxStatements = 1000

// queue sends the statements of a transaction through a pipeline. It encodes each one at once into a chunk. When the chunk
// is full, it sends it and then reads the results of an earlier one. So the database always has work while the handler
// runs, and only a few chunks are in memory.
//
// Each transaction prepares its statements anew, which costs no round trip, because a pooler may give it any connection.
type queue struct {
	ctx      context.Context //nolint:containedctx // of the transaction, because Queue takes none
	conn     *pgx.Conn
	types    *parameterTypes
	prepared map[string]*statement // by their text
	encoder  pgx.ExtendedQueryBuilder

	savepoints int // that Tx.Begin has set

	pipeline          *pgconn.Pipeline // nil while the handler may use the connection
	statements, bytes int              // in the chunk
	unanswered        int              // chunks that were sent
	delayed           []func()         // calls of add while the handler was reading rows
	err               error            // the first failure, after which nothing is sent
}

type statement = pgconn.StatementDescription

var errRowsOpen = errors.New("the connection is busy: close the rows or batch results of the last call first")

func (q *queue) isBusy() bool { return q.pipeline == nil && q.conn.PgConn().IsBusy() }

// add appends a statement to the chunk.
func (q *queue) add(text string, args []any) {
	if q.err != nil {
		return
	}
	if q.isBusy() {
		q.delayed = append(q.delayed, func() { q.add(text, args) })
		return
	}
	q.addDelayed()
	if q.err == nil {
		q.fail(q.encode(text, args))
	}
	isFull := q.statements >= chunkStatements || q.bytes >= chunkBytes
	if isFull && q.err == nil {
		q.fail(q.send(chunksAhead, nil))
	}
}

func (q *queue) addDelayed() {
	delayed := q.delayed
	q.delayed = nil
	for _, add := range delayed {
		add()
	}
}

func (q *queue) fail(err error) {
	if q.err == nil {
		q.err = err
	}
}

// encode appends a statement to the pipeline.
//
//nolint:contextcheck,nolintlint // the context is that of the transaction; contextcheck reads this line itself
func (q *queue) encode(text string, args []any) (err error) {
	if len(args) > 0 {
		rewriter, ok := args[0].(pgx.QueryRewriter)
		if ok {
			text, args, err = rewriter.RewriteQuery(q.ctx, q.conn, text, args[1:])
		}
	}
	if err != nil {
		return err
	}
	if q.pipeline == nil {
		q.pipeline = q.conn.PgConn().StartPipeline(context.WithoutCancel(q.ctx)) // database.once watches it
	}
	s := q.prepared[text]
	if s == nil {
		s = q.prepare(text)
		q.expectTypes(s, text)
	}
	// It fails if the types of the parameters are not known yet, or if a migration has changed them.
	if q.encoder.Build(q.conn.TypeMap(), s, args) != nil {
		s, err = q.describe(text)
		if err != nil {
			return err
		}
		if err := q.encoder.Build(q.conn.TypeMap(), s, args); err != nil {
			return fmt.Errorf("queue %q: %w", text, err)
		}
	}
	q.pipeline.SendQueryPrepared(s.Name, q.encoder.ParamValues, q.encoder.ParamFormats, nil)
	q.statements++
	for _, value := range q.encoder.ParamValues {
		q.bytes += len(value)
	}
	return nil
}

// prepare appends the preparation of a statement to the chunk. An earlier transaction may have left one with its name.
func (q *queue) prepare(text string) *statement {
	if len(q.prepared) == maxStatements {
		clear(q.prepared)
	}
	s := q.prepared[text]
	if s == nil {
		s = &statement{Name: "eventstore_" + strconv.Itoa(len(q.prepared))}
		q.prepared[text] = s
	}
	q.pipeline.SendDeallocate(s.Name)
	q.pipeline.SendPrepare(s.Name, text, nil)
	q.bytes += len(text)
	return s
}

// checkTypes fails with an error for sqltx.MayBeOutdated if a prepared statement has other types than expected. It looks
// for the text, because a pooler may change the name.
const checkTypes = `SELECT quote_ident('outdated types of ' || name)::regproc FROM pg_prepared_statements
	WHERE statement = $1 AND parameter_types::oid[] <> string_to_array($2, ' ')::oid[]`

// expectTypes gives a statement the types that an earlier transaction has learned. A migration may have changed them, and
// would then get wrong values. The server has to check that, because the commit may be in the same chunk.
func (q *queue) expectTypes(s *statement, text string) {
	s.ParamOIDs = q.types.of(text)
	if len(s.ParamOIDs) > 0 {
		types := strings.Trim(fmt.Sprint(s.ParamOIDs), "[]")
		q.pipeline.SendQueryParams(checkTypes, [][]byte{[]byte(text), []byte(types)}, nil, nil, nil)
	}
}

// describe prepares a statement, and waits for the server to tell the types of its parameters.
func (q *queue) describe(text string) (*statement, error) {
	s := q.prepare(text)
	err := q.send(0, func(result any) error {
		described, ok := result.(*statement)
		if ok {
			s.ParamOIDs = described.ParamOIDs // the last one counts
		}
		return nil
	})
	if err == nil {
		q.types.remember(text, s.ParamOIDs)
	}
	return s, err
}

// send sends the chunk, and reads results until at most keep chunks are unanswered. It passes each to look, unless that is nil.
func (q *queue) send(keep int, look func(result any) error) error {
	q.statements, q.bytes = 0, 0
	q.unanswered++
	err := q.pipeline.Sync()
	for err == nil && q.unanswered > keep {
		var result any
		result, err = q.pipeline.GetResults()
		if err == nil && look != nil {
			err = look(result)
		}
		switch result := result.(type) {
		case *pgconn.PipelineSync:
			q.unanswered--
		case *pgconn.ResultReader:
			_, closeErr := result.Close()
			err = cmp.Or(err, closeErr)
		}
	}
	return err
}

// flush executes all statements, and leaves the connection to the handler.
func (q *queue) flush() error { return q.flushAndLook(nil) }

func (q *queue) flushAndLook(look func(result any) error) error {
	if q.err == nil && q.isBusy() {
		return errRowsOpen
	}
	q.addDelayed()
	if q.pipeline == nil {
		return q.err
	}
	if q.err == nil {
		q.fail(q.send(0, look))
	} else {
		_ = q.pipeline.Sync() // Close needs it
	}
	q.fail(q.pipeline.Close())
	q.pipeline = nil
	return q.err
}

// queryRow executes a query of the store together with the statements before it, which return no rows.
func (q *queue) queryRow(text string, args, into []any) error {
	q.add(text, args)
	found := sql.ErrNoRows
	err := q.flushAndLook(func(result any) error {
		rows, ok := result.(*pgconn.ResultReader)
		if !ok || !rows.NextRow() {
			return nil
		}
		found = nil
		return pgx.ScanRow(q.conn.TypeMap(), rows.FieldDescriptions(), rows.Values(), into...)
	})
	return cmp.Or(err, found)
}

// firstFailure returns the error of a queued statement together with err, which may be only its consequence.
func (q *queue) firstFailure(err error) error {
	if q.err == nil || errors.Is(err, q.err) {
		return err
	}
	return errors.Join(q.err, err)
}

// close rolls the transaction back unless it has ended, and refuses further statements.
func (q *queue) close() {
	q.delayed = nil
	q.fail(pgx.ErrTxClosed)
	_ = q.flush()
	if q.conn.PgConn().TxStatus() != 'I' {
		_, _ = q.conn.Exec(q.ctx, `ROLLBACK`) // if it fails, the pool closes the connection
	}
}

// parameterTypes remembers the types of the parameters of statements, which are needed to encode their arguments.
type parameterTypes struct {
	mu     sync.Mutex
	byText map[string][]uint32
}

func (t *parameterTypes) of(text string) []uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byText[text]
}

func (t *parameterTypes) remember(text string, types []uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byText == nil || len(t.byText) == maxStatements {
		t.byText = make(map[string][]uint32)
	}
	t.byText[text] = types
}

func (t *parameterTypes) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byText = nil
}
