// Command chief processes the commands of applications over gRPC, and keeps the state of their entities in EventStore. It
// takes the place of Chief of State: clients, write handlers and environment variables of an application need no change.
//
//	$ COS_WRITE_SIDE_HOST=127.0.0.1 COS_WRITE_SIDE_PORT=50051 COS_ADDRESS=127.0.0.1 chief serve
//	127.0.0.1:9000
//	http://127.0.0.1:8558
//
// # serve
//
//	chief serve [--connect TARGET | --db DIR | --memory] [--health ADDR]
//
// serve prints the addresses of all its ports when it accepts requests: for gRPC, of the HTTP API, of the manager, and last
// the one for /ready and /alive. With --connect the events are in a real server or cluster. Without it, the program runs a
// server of its own, which has no port. That server keeps its events in memory, or with --db in a folder. The variables
// CHIEF_CONNECT, CHIEF_DB and CHIEF_MEMORY do the same as the flags.
//
// chief run is the same command, for the compose files of Chief of State.
//
// The page docs/chief/README.md of the repository lists the environment variables.
//
// # readside
//
//	chief readside [--address HOST:PORT] list | offset | pause | resume | skip | restart | to-end | skipped | replay | forget
//
// readside shows and controls the read sides of a running chief serve. The variable CHIEF_ADDRESS can have the address. The
// page docs/chief/read-sides.md explains the commands.
//
// # backup and scavenge
//
//	chief backup FILE [--address HOST:PORT]
//	chief scavenge [--address HOST:PORT]
//
// Both are for the folder of a running chief serve --db, which must have the variable CHIEF_MANAGER_ADDRESS. The page
// docs/how-to/restore.md explains them. Like readside, they have flags for TLS.
//
// # import
//
//	chief import [--connect TARGET | --db DIR] [--journal URL] [--dry-run] [--skip ENTITY]...
//
// import copies the entities of Chief of State from its database. The page docs/chief/migration.md explains it.
//
// # End of serve
//
// After an interrupt or SIGTERM, the program completes the requests in progress and ends with the exit code 0. A second
// signal ends it at once. The exit code is 2 for a wrong command line, and 1 when the program cannot start or fails. A line
// on the standard error gives the reason. The log is there too, without commands, events, states and passwords.
package main
