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
//   - docs/command.md: the client, its variables and its exit codes
//   - docs/status.md: status
//   - docs/test-server.md: dev
//   - docs/embedded-server.md: serve
//   - docs/moving.md: copy, export, import and translate
//   - docs/backup.md: backup and salvage
//   - docs/gateway.md: gateway
//   - docs/page.md: page
package main
