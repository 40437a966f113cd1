// Package target parses connection strings, which name the server or cluster and hold the client's settings. A
// connection string is a URL such as tcp://admin:changeit@node:1113?timeout=2s, or has the format of the official gRPC
// clients or of the .NET TCP client. The code calls its parsed form a target.
//
//	target.go             Target, and parsing a URL
//	connection_string.go  parsing a connection string of the .NET client
//	keys.go               the settings that a target can have
//	options.go            Options: the settings of a target and the options of a client together
//	resolver.go           which node to connect to
//	tls.go                the TLS configuration
//	http.go               where the HTTP API of the same server is
package target
