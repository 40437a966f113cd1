// Package apicheck guards the exported names of the public packages, in all modules of the repository.
//
// An API text lists the exported names of one package. The folder api has the texts of the current code, and
// tests/compat/api/COMMIT has those of each released commit. For each released text, the package generates a program
// that uses every name as a user could have used it. The program must still pass the type checker.
//
// Each public module has a test that calls [Module], so that no module compiles the dependencies of another one.
package apicheck
