// Package compat holds what a later release must not break: programs that use the exported API of earlier commits, and
// the command lines and HTTP routes of these commits. It has tests alone. The packages formats and sqlformats hold the
// data that these commits stored. The section "Compatibility" of CONTRIBUTING.md says what is promised.
//
// The files api_*_test.go use every exported name of the texts in the folder api. After a new text was added there,
// this writes them:
//
//	go run ./tests/compat/apiuse
package compat
