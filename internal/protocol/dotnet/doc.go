// Package dotnet reads and writes texts and JSON as the libraries of a real server do, which is a .NET program. Its
// JSON reader accepts much that is no JSON, and metadata and access lists mean the same only if this server accepts it
// too.
package dotnet
