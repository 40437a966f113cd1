// Package arch has tests of the repository itself. They check which package may import or change which, that the documents name
// tests that exist, and that compose.yaml pins its images.
package arch
