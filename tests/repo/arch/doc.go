// Package arch has tests of the repository itself. They check which package may import which, that the documents name
// tests that exist, and that compose.yaml agrees with CONTRIBUTING.md.
package arch
