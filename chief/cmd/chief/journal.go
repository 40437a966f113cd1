package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// journal reads Chief of State's PostgreSQL tables. It uses one read-only transaction, so it sees the tables as they
// were when it was opened.
type journal struct {
	conn *pgx.Conn
	tx   pgx.Tx
	skip []string // the IDs of the entities to exclude from the import
}

// oldestSchema is the oldest version of Chief of State's database schema that the import supports.
const oldestSchema = 5

// upgradeAdvice tells the user what to do if the source database's schema is too old to import. The advice names one
// exact release, because later releases can no longer upgrade such a schema.
const upgradeAdvice = "make a backup and start version 0.8.2 of namely/chief-of-state once, which upgrades the schema"

func openJournal(ctx context.Context, config *pgx.ConnConfig, skip []string) (j *journal, err error) {
	// Select the schema after connecting, because poolers such as PgBouncer reject search_path as a startup parameter.
	schema := config.RuntimeParams["search_path"]
	delete(config.RuntimeParams, "search_path")
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, conn.Close(ctx))
		}
	}()

	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
	if err != nil {
		return nil, err
	}

	// Discourage sorting. Without table statistics, such as after a restore, PostgreSQL would sort the whole table for
	// each page. Disable JIT too: any remaining small sort now makes a query look expensive, and compiling the query
	// would take a second.
	if _, err := tx.Exec(ctx, `SET LOCAL enable_sort = off; SET LOCAL jit = off`); err != nil {
		return nil, err
	}
	if schema != "" {
		if _, err := tx.Exec(ctx, `SELECT set_config('search_path', $1, true)`, schema); err != nil {
			return nil, err
		}
	}

	j = &journal{conn, tx, append([]string{}, skip...)} // never nil: a query would treat a nil slice as NULL

	version, err := j.schemaVersion(ctx)
	if err != nil {
		return nil, fmt.Errorf("find the tables of Chief of State in the database %q, schema %q: %w", config.Database, schema, err)
	}
	if version < oldestSchema {
		return nil, fmt.Errorf("the schema has version %d, but the import needs %d or later: %s", version, oldestSchema, upgradeAdvice)
	}
	return j, nil
}

func (j *journal) schemaVersion(ctx context.Context) (version int, err error) {
	found, err := j.hasTable(ctx, "cos_migrations")
	if err != nil {
		return 0, err
	}
	if !found {
		return 0, errors.New("the table cos_migrations is missing: check the database and the schema. If they are right, " + upgradeAdvice)
	}

	err = j.tx.QueryRow(ctx, `SELECT coalesce(max(version_number), 0) FROM cos_migrations`).Scan(&version)
	return version, err
}

func (j *journal) close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // Close waits for the server
	defer cancel()
	return j.conn.Close(ctx)
}

// row is an event or a snapshot, as read from Chief of State's tables.
type row struct {
	ordering   int64 // the event's position in the journal, across all entities
	id         string
	revision   int64 // the event's number within its entity, from 1; 0 if no event or snapshot was found
	serializer int32
	manifest   string
	payload    []byte
}

// decode parses the row's payload into an event and its resulting state. For a snapshot, the event is nil.
func (r *row) decode() (*chiefpb.StoredEvent, error) {
	problem := func(format string, args ...any) (*chiefpb.StoredEvent, error) {
		return nil, fmt.Errorf("entity %q, revision %d: %w", r.id, r.revision, fmt.Errorf(format, args...))
	}

	const events, states = "chief_of_state.v1.EventWrapper", "chief_of_state.v1.StateWrapper"
	isKnownManifest := r.manifest == events || r.manifest == states
	if r.serializer != 5001 || !isKnownManifest {
		return problem("serializer %d and manifest %q are not those of Chief of State", r.serializer, r.manifest)
	}

	// Chief of State's EventWrapper message can be decoded as a StoredEvent, because the field numbers match.
	e := new(chiefpb.StoredEvent)
	if err := proto.Unmarshal(r.payload, e); err != nil {
		return problem("decode %s: %w", r.manifest, err)
	}
	if r.manifest == states {
		// A snapshot keeps its state under the field number that StoredEvent uses for the event.
		e.ResultingState = e.GetEvent()
		e.Event = nil
	}

	if e.GetResultingState() == nil {
		return problem("the state is missing")
	}
	if n := int64(e.GetMeta().GetRevisionNumber()); n != r.revision {
		return problem("the metadata has revision %d", n)
	}

	e.Format = 1
	return e, nil
}

// These queries read one page of at most 1000 rows. A page ends early once its payloads add up to 16 MiB.
const (
	pageOfEvents = `
SELECT ordering, persistence_id, sequence_number, event_ser_id, event_ser_manifest, event_payload FROM (
	SELECT *, sum(octet_length(event_payload)) OVER (ORDER BY %[2]s ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before
	FROM event_journal WHERE NOT deleted AND persistence_id <> ALL ($1) AND %[1]s
	ORDER BY %[2]s LIMIT 1000
) page WHERE coalesce(before, 0) < 16 << 20 ORDER BY %[2]s`

	// pageOfEntities selects the latest event or snapshot of each entity, preferring the event if both have the same
	// revision. In that case, it even takes an event marked as deleted. The recursive part lists the entity IDs by
	// stepping through an index, because DISTINCT would scan all rows.
	pageOfEntities = `
WITH RECURSIVE ids (id) AS (
	SELECT least((SELECT min(persistence_id) FROM event_journal WHERE persistence_id > $2),
		(SELECT min(persistence_id) FROM state_snapshot WHERE persistence_id > $2))
	UNION ALL
	SELECT least((SELECT min(persistence_id) FROM event_journal WHERE persistence_id > id),
		(SELECT min(persistence_id) FROM state_snapshot WHERE persistence_id > id)) FROM ids WHERE id IS NOT NULL
)
SELECT 0::bigint, id, coalesce(revision, 0), coalesce(serializer, 0), coalesce(manifest, ''), payload FROM (
	SELECT id, last.*, sum(octet_length(payload)) OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before
	FROM (SELECT id FROM ids WHERE id IS NOT NULL AND id <> ALL ($1) LIMIT 1000) entities
	LEFT JOIN LATERAL (SELECT * FROM state_snapshot WHERE persistence_id = id ORDER BY sequence_number DESC LIMIT 1) s ON true
	LEFT JOIN LATERAL (SELECT * FROM event_journal WHERE persistence_id = id AND (NOT deleted OR sequence_number = s.sequence_number)
		ORDER BY sequence_number DESC LIMIT 1) e ON true
	LEFT JOIN LATERAL (
		SELECT e.sequence_number, e.event_ser_id, e.event_ser_manifest, e.event_payload WHERE e.sequence_number >= coalesce(s.sequence_number, 0)
		UNION ALL
		SELECT s.sequence_number, s.snapshot_ser_id, s.snapshot_ser_manifest, s.snapshot_payload WHERE s.sequence_number > coalesce(e.sequence_number, 0)
	) last (revision, serializer, manifest, payload) ON true
) page WHERE coalesce(before, 0) < 16 << 20 ORDER BY id`
)

var (
	pageOfJournal = fmt.Sprintf(pageOfEvents, "ordering > $2", "ordering")
	pageOfEntity  = fmt.Sprintf(pageOfEvents, "persistence_id = $2 AND sequence_number > $3", "sequence_number")
)

// events returns the events whose position in the journal is greater than after, in the order in which they were
// stored.
func (j *journal) events(ctx context.Context, after int64) iter.Seq2[row, error] {
	return j.rows(ctx, pageOfJournal, row{ordering: after}, func(last row) []any { return []any{j.skip, last.ordering} })
}

// history returns one entity's events whose revision is greater than after, oldest first.
func (j *journal) history(ctx context.Context, id string, after int64) iter.Seq2[row, error] {
	return j.rows(ctx, pageOfEntity, row{revision: after}, func(last row) []any { return []any{j.skip, id, last.revision} })
}

// entities returns one row per entity, with its current state: the latest event, or a snapshot if that is newer.
func (j *journal) entities(ctx context.Context) iter.Seq2[row, error] {
	return j.rows(ctx, pageOfEntities, row{}, func(last row) []any { return []any{j.skip, last.id} })
}

// rows iterates over the results of a paginated query. args builds the query arguments for the next page from the last
// row read.
func (j *journal) rows(ctx context.Context, query string, last row, args func(row) []any) iter.Seq2[row, error] {
	return func(yield func(row, error) bool) {
		for {
			found, _ := j.tx.Query(ctx, query, args(last)...) // CollectRows reports any query error
			page, err := pgx.CollectRows(found, func(r pgx.CollectableRow) (v row, err error) {
				err = r.Scan(&v.ordering, &v.id, &v.revision, &v.serializer, &v.manifest, &v.payload)
				return v, err
			})
			if err != nil {
				yield(row{}, fmt.Errorf("read the journal: %w", err))
				return
			}
			if len(page) == 0 {
				return
			}

			for _, r := range page {
				if !yield(r, nil) {
					return
				}
			}
			last = page[len(page)-1]
		}
	}
}

// count returns the number of events whose position in the journal is greater than after.
func (j *journal) count(ctx context.Context, after int64) (n int64, err error) {
	err = j.tx.QueryRow(ctx, `SELECT count(*) FROM event_journal WHERE NOT deleted AND persistence_id <> ALL ($1) AND ordering > $2`, j.skip, after).Scan(&n)
	return n, err
}

// largeEntities finds the entities that have an event or a snapshot larger than limit bytes. It calls found once for
// each entity, with the size of its largest payload.
func (j *journal) largeEntities(ctx context.Context, limit int, found func(id string, size int64) error) error {
	var id string
	var size int64
	// ForEachRow reports any error from Query.
	rows, _ := j.tx.Query(ctx, `SELECT persistence_id, max(size) FROM (
			SELECT persistence_id, octet_length(event_payload) FROM event_journal WHERE NOT deleted
			UNION ALL
			SELECT persistence_id, octet_length(snapshot_payload) FROM state_snapshot
		) sizes (persistence_id, size) WHERE size > $2 AND persistence_id <> ALL ($1) GROUP BY 1 ORDER BY 1`, j.skip, limit)
	_, err := pgx.ForEachRow(rows, []any{&id, &size}, func() error { return found(id, size) })
	return err
}

// lastImported finds where an earlier import stopped, as a position in the source database's event log. It uses binary
// search, so it assumes that the earlier import left no gaps.
func (j *journal) lastImported(ctx context.Context, imported func(context.Context, row) (bool, error)) (position int64, err error) {
	var end int64
	if err := j.tx.QueryRow(ctx, `SELECT coalesce(max(ordering), 0) FROM event_journal`).Scan(&end); err != nil {
		return 0, err
	}

	for position < end {
		middle, r := position+(end-position+1)/2, row{}
		err := j.tx.QueryRow(ctx, `SELECT ordering, persistence_id, sequence_number FROM event_journal
			WHERE NOT deleted AND persistence_id <> ALL ($1) AND ordering > $2 AND ordering <= $3 ORDER BY ordering DESC LIMIT 1`,
			j.skip, position, middle).Scan(&r.ordering, &r.id, &r.revision)
		if errors.Is(err, pgx.ErrNoRows) {
			position = middle
			continue
		}
		if err != nil {
			return 0, err
		}

		found, err := imported(ctx, r)
		if err != nil {
			return 0, err
		}
		if found {
			position = middle
		} else {
			end = r.ordering - 1
		}
	}
	return position, nil
}
