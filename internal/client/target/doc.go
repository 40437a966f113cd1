// Package target parses a target, which says where a client connects to and with which settings. A target is a URL such
// as tcp://admin:changeit@node:1113?timeout=2s, or a connection string of the .NET client.
//
//	target.go             Target, and parsing a URL
//	connection_string.go  parsing a connection string of the .NET client
//	keys.go               the settings that a target can have
//	options.go            Options: the settings of a target and the options of a client together
//	resolver.go           which node to connect to
//	tls.go                the TLS configuration
//	http.go               where the HTTP API of the same server is
package target
