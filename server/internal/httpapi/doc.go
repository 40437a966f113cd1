// Package httpapi serves the HTTP API: streams, users, projections, persistent subscriptions and node status, as JSON.
//
// Each request goes through api.answer in route.go, which authenticates it, finds the route and negotiates the media
// type. The route's handler returns a response value, which api.send writes.
package httpapi
