// Command eventstore is a client for EventStoreDB and KurrentDB that works over TCP and gRPC. It can also run a local
// server for development and tests:
//
//	$ eventstore dev
//	kurrentdb://127.0.0.1:2113?tls=false
//	$ echo '{"owner": "ada"}' | eventstore append account-1 --type opened --expected none
//	{"stream":"account-1","number":0}
//
// Run "eventstore help" for a list of commands, and "eventstore help COMMAND" for the flags of one. The manual covers
// them in detail:
//
//   - docs/programs/cli.md: the client commands, environment variables and exit codes
//   - docs/how-to/observability.md: status
//   - docs/programs/test-server.md: dev
//   - docs/programs/embedded-server.md: serve, backup and salvage
//   - docs/programs/move-data.md: copy, verify, export, import and translate
//   - docs/programs/gateway.md: gateway
//   - docs/programs/web-ui.md: page, which serves the web UI
//
// # Interrupts
//
// After Ctrl-C or SIGTERM, a command waits up to 5 seconds for the reader of its output, and as long for the reader of
// its standard error (dev: 1 second). It then discards what is left, so the last line can be incomplete. The command
// then counts as failed.
//
// A command that Ctrl-C has interrupted dies of SIGINT, so that a shell stops its script. It exits with 1 after
// SIGTERM, on Windows, as process 1 of a container, and in a background job that was started with SIGINT ignored.
//
// # Shell completion
//
// The script of "eventstore completion" completes commands, groups and, if you may read $all, up to 1,000 recently
// written streams.
//
// # The password of dev
//
// The password that "eventstore dev --tls" prints is always the default one, even if it has been changed in a --db
// directory.
//
// # Filters of read and tail
//
// --count counts only events that pass the filters. In a stream such as $ce-account, --no-system applies to the link's
// target. Write a comma within the prefix of a filter as "\,".
//
// # Input of append
//
// The input can be UTF-8, or UTF-16 with a byte-order mark, and may be packed with gzip or tar. An object that spans
// several lines is stored without its whitespace.
//
// With --events, a null field counts as absent, and an array as a sequence of events. If you edit "data", the line's
// "dataText" is ignored. The event lines of an export file are accepted too, and their "crc" is verified.
//
// # Settings in the container image
//
// Only in the container image does "eventstore serve" read the settings of KurrentDB. Their names are case-insensitive,
// forms such as KurrentDB__MemDb work too, and an empty variable counts as unset. Variables that Kubernetes injects for
// a service, such as KURRENTDB_SERVICE_HOST, are not treated as settings.
//
// The image has other defaults once it gets any KurrentDB setting, but some flags belong to both KurrentDB and serve.
// --db, --enable-atom-pub-over-http, --max-append-size and --max-append-event-size do not count as KurrentDB settings
// on their own. --insecure does, unless the command line also has a flag that only serve knows.
//
// A variable that begins with KURRENT_, KURRENT_DB_, KURENTDB_, EVENTSTOREDB_, EVENT_STORE_ or ESDB_ is no setting, and
// may belong to an application. It stops the start only if it sets a default password that is not in effect, or if it
// asks for TLS or permissions and the server would run without authorization. With INSECURE=true, it never does.
//
// The image's health check looks for the port in the variables and in the command line of process 1.
//
// # Cost of translate and import
//
// translate reads $all, or the $ce- or $et- stream, on both servers. "import -" buffers standard input in a temporary
// file.
//
// # Access checks of copy and import
//
// Without --accept access, a run stops in these cases, because the target might let more users read a copied stream:
//
//   - The target's default ACLs would let an additional role read a copied stream, its metadata or $all.
//   - The source has default ACLs, and the user is not allowed to read those of the target.
//   - The source has authorization policies, and the target has none or different ones.
//   - A link would expose a protected stream, because servers from 20.6 on do not check the ACL of an event that is
//     read through a link. This is the case if a system projection that writes links runs only on the target. If the
//     source checks ACLs through links and the target does not, it is the case for every such projection on the target,
//     and for any link that is stored in a stream with more readers than the protected one.
//   - A $ce- stream has its own ACL, and $by_category has a different rule on the target.
//   - A copied stream is protected, and the target runs without authentication. copy allows this if the source does
//     too. To find out, the command makes one read with a nonexistent login on each server that it must ask, which
//     may show up in that server's log.
//
// # Export files
//
// "eventstore export" writes JSON Lines of these kinds. Every line except the first and the last has a checksum in
// "crc".
//
//   - {"eventstoreExport":1} is the first line, and has the version of the format.
//   - {"state":{...}} describes one stream. It has the name in "stream", the numbers of the "first" and "last" events,
//     "lastId", the "metadata" ("metadataBase64" if that is not UTF-8), and "deleted", which is "soft" or "hard".
//   - {"stream":...} is one event, as "eventstore read" prints it. The events are in the order of $all.
//   - {"delete":"NAME"} marks where a delete occurred among the events.
//   - {"group":{...}} describes one group, with either its "next" event number or the last "handled" number of each
//     stream. Its parked messages precede it as a state line and event lines. For those that point into a $ce- or $et-
//     stream, "parked" identifies the event that they stand for.
//   - {"more":{...}} continues "handled" and "parked" of the preceding group if they do not fit on one line.
//   - {"other":{...}} has the name of a stream that is not copied, and any data that determines who can read the copy.
//     For users, only the name is stored.
//   - {"end":{...}} is the last line. It has the numbers of "streams", "events", "groups", "others" and "more" lines.
//     "checksLinks" indicates that a server before 20.6 protected some of the streams.
//
// "eventstore import" reads the file as other tools may have saved it: compressed with gzip, in a tar archive, as
// UTF-16, with CRLF, or reformatted by jq.
package main
