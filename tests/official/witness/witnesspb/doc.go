// Package witnesspb has the services and messages that the official Go client lacks. The fields have the names of real
// servers, because the recordings show these names.
package witnesspb

//go:generate go run -C ../../../../internal/tools ./protogen -src ../../tests/official/witness/witnesspb -out ../.. users.proto operations.proto monitoring.proto errors.proto
