// Package calls has only benchmarks. They compare single calls with the code that a program would write by hand, and
// measure replicas that compete for one key. ../README.md explains them.
package calls
