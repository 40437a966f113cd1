// Package deploy checks the Dockerfile and the Kubernetes manifests in chief/deploy against the program chief.
// It also checks how the alerts of docs/how-to/incidents.md treat replicas that a deployment replaces.
package deploy
