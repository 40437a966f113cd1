// Package oncall runs the service that the manual teaches, in virtual time, and looks at it as someone on call would: at its
// warnings, and at the alerts of docs/how-to/observability.md.
package oncall
