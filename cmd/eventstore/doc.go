// Command eventstore is a client for EventStoreDB and KurrentDB, over TCP and gRPC. It also runs a server for tests and
// first steps:
//
//	$ eventstore dev
//	kurrentdb://127.0.0.1:2113?tls=false
//	$ echo '{"owner": "ada"}' | eventstore append account-1 --type opened --expected none
//	{"stream":"account-1","number":0}
//
// eventstore help lists the commands, and eventstore help COMMAND their flags. The manual has the rest:
//
//   - docs/reference/cli.md: the client, its variables and its exit codes
//   - docs/how-to/incidents.md: status
//   - docs/how-to/test-server.md: dev
//   - docs/reference/embedded-server.md: serve
//   - docs/how-to/move-data.md: copy, export, import and translate
//   - docs/how-to/restore.md: backup and salvage
//   - docs/how-to/gateway.md: gateway
//   - docs/reference/web-ui.md: page
package main
