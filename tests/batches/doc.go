// Package batches has the tests and benchmarks of appends that share requests.
package batches
