package server

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/server/internal/httpapi"
)

// URL returns a connection string for TCP clients that discover the nodes through gossip, such as
// gossip://127.0.0.1:2113,127.0.0.1:2123.
func (c *Cluster) URL() string {
	c.mu.Lock()
	defer c.mu.Unlock()

	var seeds []string
	for _, slot := range c.slots {
		if slot.identity.HTTP.Port != 0 { // a node that never started has no address yet
			seeds = append(seeds, slot.identity.HTTP.String())
		}
	}
	return "gossip://" + strings.Join(seeds, ",")
}

// AdminURL returns [Cluster.URL] with the default admin credentials, such as
// gossip://admin:changeit@127.0.0.1:2113,127.0.0.1:2123. Pass it to eventstore.Connect after [Cluster.WaitReady] has
// returned. If Dialect.TLS is set, the client must also trust the certificate in Config.TLS. The string then ends with
// ?tls=true, so append further settings with &.
func (c *Cluster) AdminURL() string {
	url := withAdmin(c.URL())
	if c.cfg.Dialect.TLS {
		url += "?tls=true"
	}
	return url
}

// NodeURL returns a node's connection string for TCP clients, such as tcp://127.0.0.1:1113. It stays the same while the
// node is down. NodeURL, SecureURL and HTTPURL panic if the node does not exist.
func (c *Cluster) NodeURL(id int) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Dialect.TLS {
		return "tls://" + c.identity(id).Secure.String()
	}
	return "tcp://" + c.identity(id).TCP.String()
}

// identity returns a node's addresses, and panics if the node does not exist. The caller must hold the cluster's lock.
func (c *Cluster) identity(id int) *httpapi.Identity {
	if !c.exists(id) {
		panic(fmt.Sprintf("server: %v: %d, in a cluster with nodes 0 to %d", ErrNoNode, id, len(c.slots)-1))
	}
	return &c.slots[id].identity
}

// SecureURL returns a node's connection string for TCP clients with TLS, such as tls://127.0.0.1:1115, or "" if
// Config.Secure is not set.
func (c *Cluster) SecureURL(id int) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	secure := c.identity(id).Secure
	if c.cfg.Secure == "" {
		return ""
	}
	return "tls://" + secure.String()
}

// HTTPURL returns a node's base URL for HTTP and gRPC, such as http://127.0.0.1:2113.
func (c *Cluster) HTTPURL(id int) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	scheme := "http://"
	if c.cfg.Dialect.TLS {
		scheme = "https://"
	}
	return scheme + c.identity(id).HTTP.String()
}
