// Package goversions tests that data which was stored with one version of Go opens with another. Its tests open the
// samples in testdata/formats/COMMIT/application. The step newest of .ci/run also copies stored_test.go into the last
// release, and builds that with the oldest Go that we support. It runs the test with -store on one side and with -open
// on the other, in both directions.
package goversions
