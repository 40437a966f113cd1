// Package bridge has the tests of internal/client/bridge that need a client or a server. Next to the tests inside that package,
// they would make Go compile the client and the server a second time.
package bridge
