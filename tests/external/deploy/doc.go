// Package deploy checks the Dockerfile and the Kubernetes manifests in chief/deploy against the program chief.
package deploy
