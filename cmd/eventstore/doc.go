// Command eventstore is a client for EventStoreDB and KurrentDB. It also runs a server for tests and first steps:
//
//	$ go run ./cmd/eventstore serve
//	tcp://127.0.0.1:1113
//	http://127.0.0.1:2113
//	$ echo '{"owner": "ada"}' | go run ./cmd/eventstore append account-1 --type opened --expected none
//	{"stream":"account-1","number":0}
//
// # serve
//
//	eventstore serve [--tcp ADDR] [--http ADDR] [--db DIR] [--dialect NAME] [--projections none|system]
//	    [--tls-cert FILE --tls-key FILE [--secure ADDR]] [--log text|json|off] [--insecure] [--cluster N]
//	    [--advertise-host HOST] [--page ADDR|off]
//
// serve runs one node with the server of package server. It has the users admin and ops, both with the password
// changeit. Without --db the events are in memory only, and are lost when the program ends. With --db they are stored
// in a folder, and the next server with the same folder has them. The program ends with the exit code 0 after an
// interrupt, after SIGTERM, and after a POST request to /admin/shutdown.
//
// The default addresses are those above. With port 0 the server chooses any free port. The server prints its addresses
// when it accepts connections. With --projections system it keeps the streams $ce-, $et-, $streams and $category-, and
// in dialects from 5.0 on also $bc-. The log goes to the standard error and contains neither data nor passwords.
//
// With a certificate the server also has a port for TLS, 127.0.0.1:1115 or the address in --secure, and prints it in a
// third line. Servers from 20.10 on use TLS on all ports. In their dialects --tcp and --http use TLS too, and a
// certificate is required.
//
// The passwords of a new server are the same everywhere. The server therefore accepts only connections from the same
// machine. To accept others, an address needs TLS, and the folder of --db must have other passwords for admin and ops.
// --insecure allows every address without these conditions, and every dialect without a certificate.
//
// In a container, the server does not know the address that clients outside of it use. --advertise-host sets the host
// name or IP address that gossip and the replies with the address of a leader have.
//
// GET requests to /health/live and /health/ready report the state of the server. They need no login.
//
// If there is no log in the folder of --db, serve makes a new one and logs a warning with its path. If the file of the
// log is removed while the server runs, serve stores a copy next to it and ends with an error.
//
// # copy, export, import, translate
//
//	eventstore copy CATEGORY|--stream NAME|--all --to TARGET [--follow] [--unordered] [--dry-run]
//	eventstore export FILE [--category NAME] [--stream NAME] [--dry-run]
//	eventstore import FILE [--category NAME] [--stream NAME] [--unordered] [--dry-run]
//	eventstore translate '$all'|'$ce-CATEGORY' CHECKPOINT --to TARGET
//
// They move streams with their ids, event numbers, metadata, deletes and groups to another server, directly or through a
// file. After an interruption, repeat the command. translate converts the checkpoint of a reader for the new server. The
// user needs the right to read $all of the old server. docs/moving.md explains them.
//
// # Other commands
//
// docs/command.md describes the client, its variables and its exit codes. docs/backup.md describes backup and salvage.
// docs/page.md describes the web page of the commands page and serve.
package main
