// Package sagas has the benchmarks of package saga. bench/README.md gives their commands and results.
package sagas
