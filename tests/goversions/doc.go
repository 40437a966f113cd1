// Package goversions tests that data which was stored with one version of Go opens with another. The step newest of .ci/run
// copies stored_test.go into the last release, and builds that with an older Go. It runs the test with -store on one
// side and with -open on the other, in both directions.
package goversions
