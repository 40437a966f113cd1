package main

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

// All requests go to the address that the program has printed. Only their header differs.
func TestTheHTTPAPIChecksTheHost(t *testing.T) {
	n := start(t, append(serveHandler(t, &texts{}), "COS_SERVER_PROTOCOL=http", "COS_HTTP_PORT=0", "CHIEF_HTTP_HOSTS=API.example.com, .bank.example"))
	for host, want := range map[string]bool{
		"localhost:9001": true, "[::1]:9001": true, "10.0.0.7": true, "chief:9001": true, "chief.bank.svc": true,
		"chief.bank.svc.cluster.local.:9001": true, "host.docker.internal": true, "api.EXAMPLE.com:80": true, "a.bank.example": true,
		"page.example:9001": false, "page.example.": false, "localhost.page.example": false, "chief.bank.svc.page.example": false,
		"my-api.example.com": false, "mybank.example": false, "127.0.0.1.page.example": false,
	} {
		code, text, err := post(t.Context(), n.addresses[0], "text", func(r *http.Request, _ *http.Transport) { r.Host = host })
		require.NoError(t, err)
		if want {
			require.Equal(t, http.StatusOK, code, host)
			continue
		}
		require.Equal(t, http.StatusForbidden, code, host)
		require.Contains(t, text, "CHIEF_HTTP_HOSTS")
	}
}

func TestHosts(t *testing.T) {
	inPod := serviceHosts([]byte("nameserver 10.96.0.10\nsearch bank.svc.k8s.example svc.k8s.example k8s.example\noptions ndots:5\n"))
	require.True(t, inPod.allow("chief.bank:9001"))
	require.True(t, inPod.allow("chief.bank.svc.k8s.example"))
	require.False(t, inPod.allow("page.example"))
	require.Empty(t, serviceHosts([]byte("search example.com\n")))

	e := newEnvironment([]string{"ALL=*", "URL=http://chief:9001"})
	require.True(t, e.hosts("ALL").allow("page.example"))
	require.NoError(t, e.err())
	e.hosts("URL")
	require.ErrorContains(t, e.err(), "URL must be a comma-separated list of host names without ports")
}
