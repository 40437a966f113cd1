// Package pgxstore keeps read models in PostgreSQL, through pgx. A [Model] declares the tables, the events and the
// handlers:
//
//	var users = pgxstore.NewModel("users", 1, `CREATE TABLE users (id text PRIMARY KEY, name text)`).
//		From(userEvents, "user").On(onRegistered)
//
//	func onRegistered(_ context.Context, tx *pgxstore.Tx, e typed.Event[Registered]) error {
//		tx.Queue("INSERT INTO users VALUES ($1, $2)", e.StreamKey(), e.Value.Name)
//		return nil
//	}
//
// [Model.Open] returns a [Build], which is a schema with these tables and their checkpoint. Run its listener in every
// instance, and send your queries to the build:
//
//	build, err := users.Open(ctx, client, pool, listener.Config{Report: true})
//	group.Go(func() error { return build.Listener.Run(ctx) })
//	err = build.After(token).QueryRow(ctx, "SELECT name FROM users WHERE id = $1", id).Scan(&name)
//
// The rows and the checkpoint commit in one transaction, so each event takes effect exactly once, and [Tx.Queue] sends
// statements without waiting for the database. After an edit of the declaration, Open creates another build beside the
// old one. After an edit inside a function, raise the version, of which package
// [github.com/goeventstore/eventstore/listener/pgxstore/pgxstoretest] reminds you.
//
// # Your own tables
//
// If you must alter your tables in place or cannot rebuild them, pass a [Store] to [listener.NewTx] instead:
//
//	err := pgxstore.CreateTable(ctx, pool, "checkpoints") // or create the table yourself
//	store, err := pgxstore.New(ctx, pool, "checkpoints")
//	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
//	l, err := listener.NewTx(client, cfg, store,
//		func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
//			tx.Queue("INSERT INTO orders VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET changes = orders.changes + 1", e.StreamKey())
//			return nil
//		})
//
// The table, the leases and the guarantees are those of package [github.com/goeventstore/eventstore/listener/sqlstore],
// which describes them. A service can switch between the two stores without a rebuild, even in a rolling deployment.
// Always dump, restore and drop the checkpoints together with your tables, or events are lost or applied twice.
//
// Checkpoint names that begin with "$id:" are reserved, because the ID of the checkpoint x (see
// [listener.CheckpointID]) is kept in the row named "$id:x". The store does not reject such names, so a checkpoint
// named "$id:x" and the ID of x would overwrite each other.
//
// # The pool
//
// All models and listeners can share one pool. If it also serves queries, those and a rebuild can wait for each other.
// Set connect_timeout, because otherwise attempts to reach a silent server can fill the pool for two minutes. About 8
// connections are enough for dozens of listeners. But handlers that wait for locks can fill the pool and stop all
// others, so keep two more than the listeners and partitions that write to any one table.
//
// The store closes connections that do not answer or whose prepared statements are outdated, and leaves the others as
// they are. It repeats a transaction with outdated statements, or one that has reached a read-only server, on a new
// connection outside the pool. If that one can write, as after a switchover, the store resets the pool.
//
// The store cannot copy the configuration of a pool from pgxpool.New2, so such a pool has to open that connection
// itself. Its idle connections are unavailable meanwhile, for at most a second, and one is closed if there is no room.
// If all connections are in use, the store waits for its turn, and closes each one that it gets with older prepared
// statements, at worst all of them. This happens after a migration, and at each attempt of an event with a value that
// does not fit its column. So if your queries lose their idle connections, give the store a pool of its own.
//
// # Takeover
//
// If the process of a listener with transactions is killed, another instance takes over its lease or its partitions in
// about two seconds, and does not wait for [listener.Config.LeaseTTL]. For that, a process that holds leases or runs a
// listener with partitions keeps one more connection for each pool, outside the pool's limit. That connection holds a
// shared advisory lock with the keys 1702063220 and a random number, which PostgreSQL frees when the process ends. An
// instance that finds the lock free twice, half a second apart, takes over. The connection is closed before the last
// Run on the pool returns. Do not use advisory locks with that first key yourself.
//
// A live process that loses the connection opens another. If that takes more than half a second, it may have to stand
// by, even if it is paused. That costs a handover, but never a row. A restart or a failover of PostgreSQL frees all
// locks, so a lock from before that does not count.
//
// The column owner of the checkpoint table has "(lease of +15s)" while the holder has the lock, and otherwise
// "(lease of 15s)". A lease still has to expire
//
//   - if the process hangs or its machine fails, because PostgreSQL then keeps the connection,
//   - behind a pooler such as PgBouncer, whose sessions outlive the process,
//   - if the role or the database has a CONNECTION LIMIT, because the extra connection could be the one that the pool
//     needs,
//   - if the role may not use advisory locks, or read pg_roles and pg_database, all of which PostgreSQL allows by
//     default,
//   - for a handler without transactions and during a patch, because nothing could stop their writes, and
//   - if LeaseTTL is two seconds or less.
//
// # Migrations
//
// Queue notices when a column gets another type. The prepared statements of pgx and of PgBouncer do not, and can round
// a value to the old type, so prefer a new column. Otherwise reset the pool after the migration if your handler uses
// Exec or Query. If PgBouncer has max_prepared_statements, which is the default from 1.24 on, Queue is affected too:
// give PgBouncer the command RECONNECT.
//
// # PgBouncer
//
// The store and Queue work in transaction mode without any setting. For statements that go through pgx, such as those
// of [Tx.Query], add default_query_exec_mode=cache_describe to the connection string, or set max_prepared_statements in
// PgBouncer 1.21 or later. Otherwise the store has to repeat many transactions.
package pgxstore
