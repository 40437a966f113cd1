// Command eventstore runs an EventStore server for tests and first steps. It also has a small client to write and read
// events by hand:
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
//	    [--advertise-host HOST]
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
// # backup
//
//	eventstore backup FILE [--connect URL]
//
// backup stores a copy of the log of a running server in a new file. URL is the HTTP address of the server, with the
// login of an administrator or operator. To restore the copy, start a server whose folder has it as eventstore.db.
//
// # salvage
//
//	eventstore salvage --db DIR --to DIR
//
// salvage copies all events that can be read from the damaged log in the first folder to a new log in the second one.
// It prints the lost events, as far as they are known, and then the number of the saved ones.
//
// # append, read, tail, ping
//
//	eventstore append STREAM [--type T] [--expected any|none|exists|N]
//	eventstore read STREAM|'$all' [--from N|C:1/P:1|start|end] [--backward] [--count N]
//	eventstore tail STREAM|'$all' [-n N] [-f] [--filter-type PREFIX | --filter-stream PREFIX]
//	eventstore ping
//
// Each of these commands has the flag --connect with the target of the server, as eventstore.ParseTarget reads it. The
// default is the server that serve starts, with the user admin.
//
// append reads the standard input. Each line is the data of one event, in JSON. append writes the event at once and
// prints its event number. It stops at the first line that it cannot write. The lines before that are stored. With an
// expected version other than any, other clients cannot write events between those of append.
//
// read and tail print each event as one line of JSON. Data and metadata that are not JSON are in the fields dataBase64
// and metadataBase64. If a link led to the event, the link is in the field link. tail prints the last 10 events, or as
// many as -n says. With -f it also prints new events until an interrupt or SIGTERM. With a filter it prints only events
// whose type begins with one of the prefixes, or for $all whose stream does.
//
// # Exit codes
//
// The exit code is 2 for a wrong command line, and 1 when a server cannot start or a client fails. A line on the
// standard error gives the reason. After an interrupt, serve and tail -f end with 0, and the other commands with 1.
package main
