package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLoadTLSAloneSelectsHTTPS(t *testing.T) {
	node := httptest.NewTLSServer(serving(t, "kurrentdb-26.1.0.json"))
	defer node.Close()
	trusted := &tls.Config{RootCAs: x509.NewCertPool()}
	trusted.RootCAs.AddCert(node.Certificate())
	g := gossip(t, Config{Seeds: []string{node.Listener.Addr().String()}, LoadTLS: func() *tls.Config { return trusted }})

	members, err := g.Members(t.Context())

	require.NoError(t, err)
	require.NotEmpty(t, members)
}
