package pgxstore

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/observe"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	tables "github.com/goeventstore/eventstore/listener/internal/table"
)

// build is a schema with the tables and the checkpoint of a model, as one call of Open has found it.
type build struct {
	model       *declaration
	schema      string
	tables      []string // its tables and views
	checkTables string   // the statement of that name, with its arguments

	pool        *pgxpool.Pool
	catalog     string          // the table read_models, with its schema
	basePath    string          // the pool's own search path, which stays behind the schema for the sake of extensions
	wasReplica  bool            // the database was read-only at Open
	mayOnlyRead bool            // the role may not change the catalog
	tracer      pgx.QueryTracer // that of the pool, or nil
	mayPrepare  bool            // the pool caches prepared statements

	client         *eventstore.Client
	call           eventstore.CallOption
	allowTruncated bool
	log            *slog.Logger

	listener  *listener.Listener
	view      *observe.View
	readiness *observe.Readiness // for which queries wait

	hasOwnOrigin atomic.Bool           // the event store was compared with the one that the build follows
	isComplete   atomic.Bool           // the build was seen to lack no event
	refusal      atomic.Pointer[error] // why it never will be complete; nil if nothing is known against it
	usedAt       atomic.Int64          // when this process last marked it as used, in Unix seconds
}

// buildStore is the store of a build's listener.
type buildStore struct {
	*Store
	model *settings.Model
}

// Model tells the listener what it is filling.
func (s buildStore) Model() *settings.Model { return s.model }

// openBuild implements Model.Open.
func openBuild(ctx context.Context, d *declaration, client *eventstore.Client, pool *pgxpool.Pool, cfg listener.Config) (*build, error) {
	if pool == nil {
		return nil, invalid("the pool is nil")
	}
	cfg, err := d.configure(client, cfg)
	if err != nil {
		return nil, err
	}

	conn := pool.Config().ConnConfig
	b := &build{
		model:          d,
		pool:           pool,
		tracer:         conn.Tracer,
		mayPrepare:     conn.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement,
		client:         client,
		call:           eventstore.Options(cfg.CallOptions...),
		allowTruncated: cfg.AllowTruncated,
		log:            cmp.Or(cfg.Logger, client.Logger()),
	}
	b.usedAt.Store(time.Now().Unix())

	if err := b.findOrCreate(ctx); err != nil {
		return nil, err
	}
	b.log = b.log.With(slog.String("listener", b.schema))
	if err := b.readSchema(ctx); err != nil {
		return nil, fmt.Errorf("list the tables of the build %s: %w", b.schema, err)
	}
	if err := b.tryCheckOrigin(ctx); err != nil {
		return nil, err
	}
	return b, b.addListener(ctx, cfg)
}

// configure completes the program's Config. It returns any error that the listener would, before anything is created.
func (d *declaration) configure(client *eventstore.Client, cfg listener.Config) (listener.Config, error) {
	choosesStream := cfg.Stream != "" || !cfg.From.IsStart()
	choosesEvents := !cfg.Where.IsZero() || !cfg.PreviousWhere.IsZero() || cfg.Pick != nil
	if choosesStream || choosesEvents {
		return cfg, invalid("the Config must not have Stream, Where, PreviousWhere, From or Pick: ignore an event in its handler instead")
	}

	cfg.Name = d.name
	cfg.Stream = eventstore.AllStreams
	cfg.Where = eventstore.Category(d.categories[0]).Or(d.categories[1:]...)
	_, err := listener.NewTx(client, cfg, new(Store), d.handle)
	return cfg, err
}

func (b *build) addListener(ctx context.Context, cfg listener.Config) error {
	model := &settings.Model{Name: b.model.name, Upkeep: b.keepUp, Complete: b.complete}
	if err := b.readRow(ctx, "lineage", &model.Lineage); err != nil {
		return err
	}

	table, err := tables.Open(ctx, &database{pool: b.pool, build: b}, b.schema+"."+checkpointTable)
	if err != nil {
		return err
	}
	store := buildStore{&Store{place: table.Place(), table: table}, model}

	cfg.Name = b.schema
	cfg.OnInit = b.checkingFirst(store, cfg.OnInit)
	if b.listener, err = listener.NewTx(b.client, cfg, store, b.model.handle); err != nil {
		return err
	}

	b.view = observe.ViewOf(b.listener)
	b.readiness = observe.NewReadiness(b.view)
	return nil
}
