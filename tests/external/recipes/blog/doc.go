// Package blog runs the read model over several streams of docs/how-to/read-models.md, with its tests from
// docs/how-to/test-a-service.md. It needs PostgreSQL.
package blog
