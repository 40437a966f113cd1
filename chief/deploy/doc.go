// Package deploy has the files that run the command chief in containers and in Kubernetes. It has no code. The tests of
// the files are in tests/external/deploy.
package deploy
