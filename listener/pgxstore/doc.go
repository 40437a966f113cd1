// Package pgxstore stores listener checkpoints in PostgreSQL through pgx, for read models that are exact and fast.
// [listener.NewTx] commits the handler's changes and the checkpoint in one transaction, so that each event takes effect
// exactly once, and [Tx.Queue] sends statements without waiting for the database:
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
// For typed events, prefer a [Model]. It does the same, and also creates, versions and rebuilds your tables.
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
// Use one store for all listeners, on a pool of its own. Set connect_timeout, because otherwise attempts to reach a
// silent server can fill the pool for two minutes. About 8 connections are enough for dozens of listeners. But handlers
// that wait for locks can fill the pool and stop all others, so keep two more than the listeners and partitions that
// write to any one table.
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
// If the process of a [listener.NewTx] listener is killed, a standby takes over in about two seconds. For that, a process
// that holds leases keeps one more connection for each pool, outside its limit, with a shared advisory lock. If it
// loses that connection, it has half a second to open another, or may have to stand by. A lease still has to expire
// behind a pooler, with partitions, if the role or the database has a CONNECTION LIMIT, and if the process hangs or its
// machine fails.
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
