// Package witnesspb defines the services and messages that the official Go client lacks. Its fields have the same names
// as in the real server, because those names appear in the recordings.
package witnesspb

//go:generate go run -C ../../../../internal/tools ./protogen -src ../../tests/official/witness/witnesspb -out ../.. users.proto operations.proto monitoring.proto errors.proto
