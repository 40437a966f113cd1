// Command chief is an event sourcing server for applications in any language. It processes their commands over gRPC and
// stores the events and states of their entities in EventStoreDB, KurrentDB or an embedded server. It is a replacement
// for Chief of State, so existing clients, write handlers and environment variables keep working.
//
//	$ COS_WRITE_SIDE_HOST=127.0.0.1 COS_WRITE_SIDE_PORT=50051 chief serve --memory
//	127.0.0.1:9000
//	http://127.0.0.1:8558
//
// # serve
//
//	chief serve (--connect CONNECTION | --db DIR | --memory) [--health ADDR]
//
// With --connect, events are stored on the server or cluster in that connection string, under the name in
// COS_SERVICE_NAME, which is then required. With --db or --memory, chief runs an embedded server without a port, which
// keeps them in a directory or in memory. The variables CHIEF_CONNECT, CHIEF_DB and CHIEF_MEMORY are equivalent to
// these flags, and chief/README.md in the repository lists all other variables. "chief run" is an alias
// for compose files that were written for Chief of State.
//
// chief has no passwords, so it listens on 127.0.0.1 unless COS_ADDRESS names another address.
//
// Once it is ready, serve prints the addresses of its ports in this order: gRPC, HTTP API, manager, and health checks
// (/ready and /alive).
//
// On an interrupt or SIGTERM, it finishes the requests in progress and exits with status 0. A second signal terminates
// it immediately. If nobody reads its output or its log, it waits up to 5 seconds for each of them.
//
// # readside
//
//	chief readside [--address HOST:PORT] list | offset | pause | resume | skip | restart | to-end | skipped | replay | forget
//
// readside inspects and controls the read sides of a running "chief serve". The address can also be set in
// CHIEF_ADDRESS. See chief/docs/read-sides.md.
//
// # backup and scavenge
//
//	chief backup FILE [--address HOST:PORT]
//	chief scavenge [--address HOST:PORT]
//
// These commands maintain the database of a running "chief serve --db", which must have been started with
// CHIEF_MANAGER_ADDRESS. They take the same TLS flags as readside. See chief/docs/restore.md.
//
// # import
//
//	chief import [--connect CONNECTION | --db DIR] [--journal URL] [--dry-run] [--skip ENTITY]...
//
// import copies entities from the PostgreSQL database of Chief of State. See docs/programs/chief/migration.md.
//
// # Exit status
//
// The exit status is 2 for an invalid command line, and 1 if chief cannot start or fails. The reason is printed to
// standard error. The log goes there too. It contains no commands, events, states or passwords, but the error of a
// handler or a decoder can quote one of their values.
//
// After Ctrl-C, every command but serve dies of SIGINT, so that a shell stops its script.
package main
