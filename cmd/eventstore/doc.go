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
//   - docs/how-to/incidents.md: status
//   - docs/programs/test-server.md: dev
//   - docs/programs/embedded-server.md: serve
//   - docs/programs/move-data.md: copy, verify, export, import and translate
//   - docs/how-to/restore.md: backup and salvage
//   - docs/programs/gateway.md: gateway
//   - docs/programs/web-ui.md: page, which serves the web UI
package main
