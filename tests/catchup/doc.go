// Package catchup tests long reads as an application sees them, in virtual time: how many round trips they take, what they cost
// the server and the client, and that they lose nothing behind a proxy or in an index.
package catchup
