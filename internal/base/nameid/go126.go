//go:build go1.26

package nameid

import "crypto/fips140"

func allowSHA1(f func()) { fips140.WithoutEnforcement(f) }
