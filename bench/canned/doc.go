// Package canned is a server for measurements. It replies to each request with bytes that it has encoded before, and
// stores nothing. Its own cost is therefore small, so that a measurement shows the cost of the client, or of another
// server in comparison.
//
// It replies to WriteEvents with success, and to forward reads with pages of its events, which are the same in every
// stream. Ping, IdentifyClient, Authenticate and heartbeats work as on other servers. Any client can join a group with
// any name. The server delivers the events in order, and then again from the first one, without an end. It never
// delivers more than the window has room for. Every other request gets a BadRequest.
//
// Of a request the server only decodes the command, the correlation ID, the position and size of a page, and the IDs of
// acks. It counts all requests, and can count the events of appends. One goroutine serves each connection. It sends the
// small replies to all requests of one read in one write.
package canned
