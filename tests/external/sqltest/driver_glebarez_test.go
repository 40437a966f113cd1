//go:build glebarez

package sqltest

import _ "github.com/glebarez/go-sqlite" // the driver "sqlite"
