// Package users has the tests of a read model in docs/how-to/test-a-service.md. It needs PostgreSQL.
package users
