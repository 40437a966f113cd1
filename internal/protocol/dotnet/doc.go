// Package dotnet handles strings, JSON and regular expressions like the .NET libraries of a real server. The server's
// JSON reader accepts much that is not valid JSON, and metadata and ACLs have the same meaning here only if we accept
// it too.
package dotnet
