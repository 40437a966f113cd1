// Package admin uses the HTTP API of a server for what eventstore.Client cannot do: users, the list and the statistics of
// persistent subscriptions, parked messages, projections, and information about a node.
//
// New takes the same targets and options as eventstore.Connect: credentials, tokens, TLS configuration, dialer and
// timeout apply here too. For a target tcp://host:1113 or tls://host:1113 the HTTP port is 2113 on the same host. To
// use another port, pass http://host:port or https://host:port. The targets discover://, gossip:// and kurrentdb://
// already name HTTP addresses. Requests go to the first node that can be reached, and the node forwards those that only
// the leader can handle.
//
// Each request is sent once, on its own connection, so that an Admin need not be closed. If the reply to a change is
// lost, eventstore.MaybeApplied reports that. Redirects are errors: they are not followed, so that credentials never go
// to another host.
package admin
