// Package compat checks what a later release must not break: the command lines, environment variables,
// settings of the container image, keys of targets, HTTP routes and gRPC methods of the release. It has only tests.
// Their data is in files that are named after the commit that added it, and release.txt has the commit of the release.
//
// The package formats opens the data that these commits stored, and internal/tools/apicheck compares the exported names.
// docs/maintainers/compatibility.md says what is promised.
package compat
