// Package arch has tests of the repository itself. They check which package may import which, how much code an aggregate adds to a
// user's packages, and that compose.yaml pins its images.
package arch
