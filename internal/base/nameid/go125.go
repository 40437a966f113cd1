//go:build !go1.26

package nameid

// allowSHA1 only calls f, because Go 1.25 has no exemption from GODEBUG=fips140=only.
func allowSHA1(f func()) { f() }
