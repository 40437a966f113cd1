// Package apicheck checks that a program which was written against a released commit still compiles. It compares the
// public packages of all modules with those of each such commit, which it reads from git:
//
//	go test -C internal/tools -count=1 ./apicheck
//
// It compiles nothing of the repository, but reads the declarations in the source files.
package apicheck
