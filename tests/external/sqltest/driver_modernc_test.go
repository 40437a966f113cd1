//go:build !race && !mattn && !glebarez

// SQLite is translated from C, and too slow to compile and run with the race detector.

package sqltest

import _ "modernc.org/sqlite" // the driver "sqlite"
