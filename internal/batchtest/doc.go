// Package batchtest has the tests and benchmarks of appends that share requests. They need the proxy of package
// eventstoretest, which the tests of the root package may not import.
package batchtest
