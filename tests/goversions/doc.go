// Package goversions tests that data which was stored with one version of Go opens with another. The step newest of .ci/run
// runs the test with -store on one version and with -open on the other, in both directions.
package goversions
