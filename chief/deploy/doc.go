// Package deploy contains no code, only the files for running the chief command with Docker and Kubernetes. Their tests
// are in tests/external/deploy.
package deploy
