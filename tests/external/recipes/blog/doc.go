// Package blog runs the read model over several streams of docs/how-to/read-models.md. It needs PostgreSQL.
package blog
