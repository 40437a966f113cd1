package main

import (
	"bufio"
	"bytes"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

func TestGateway(t *testing.T) {
	t.Parallel()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	target := strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1)

	var stderr bytes.Buffer
	args := []string{"gateway", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--connect", target}
	require.Equal(t, exitFailed, run(t.Context(), args, stdio{err: &stderr}))
	require.Contains(t, stderr.String(), "tls=false")

	args[len(args)-1] += "?tls=false"
	p := &process{cmd: exec.CommandContext(t.Context(), executable, args...), stderr: new(bytes.Buffer)}
	p.cmd.Stderr = p.stderr
	stdout, err := p.cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, p.cmd.Start())
	lines := bufio.NewReader(stdout)
	url, err := lines.ReadString('\n')
	require.NoError(t, err)
	discover, err := lines.ReadString('\n')
	require.NoError(t, err)
	found, err := eventstore.Connect(t.Context(), strings.TrimSpace(discover))
	require.NoError(t, err)
	require.NoError(t, found.Close())
	c, err := eventstore.Connect(t.Context(), strings.TrimSpace(url), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	_, err = c.Append(t.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "t", Data: []byte("s3cret")}})
	require.NoError(t, err)

	p.stop(t)
	if runtime.GOOS != "windows" { // it has no SIGTERM
		require.Contains(t, p.stderr.String(), `level=INFO msg="gateway stopped"`)
	}
	require.NotRegexp(t, "WARN|changeit|s3cret", p.stderr.String())
}

// It only checks the flags, so that a mistake in the check opens no port.
func TestFlagsOfTheGateway(t *testing.T) {
	for want, change := range map[string]func(*gatewayCommand){
		"allow it with --insecure":          func(c *gatewayCommand) { c.Listen = ":1113" },
		"is not HOST:PORT":                  func(c *gatewayCommand) { c.Listen = "1113" },
		"--gossip: \"2113\" is not":         func(c *gatewayCommand) { c.Gossip = "2113" },
		"require --gossip":                  func(c *gatewayCommand) { c.AdvertiseTCP = 1 },
		"is not a host name":                func(c *gatewayCommand) { c.Gossip, c.Advertise = "127.0.0.1:0", "host:1" },
		"must be used together":             func(c *gatewayCommand) { c.TLSCert = "c" },
		"must be at least 1":                func(c *gatewayCommand) { c.MaxConnections = 0 },
		"--connect: remove the credentials": func(c *gatewayCommand) { c.Connect = "kurrentdb://admin:changeit@127.0.0.1" },
	} {
		c := gatewayCommand{Listen: "127.0.0.1:1113", Connect: "kurrentdb://127.0.0.1", MaxConnections: 1, MaxSubscriptions: 1}
		require.NoError(t, c.Validate())
		change(&c)
		require.ErrorContains(t, c.Validate(), want)
	}
	c := gatewayCommand{Listen: ":1113", Connect: "kurrentdb://127.0.0.1", MaxConnections: 1, MaxSubscriptions: 1, Insecure: true}
	require.NoError(t, c.Validate())
	c.Insecure, c.TLSCert, c.TLSKey = false, "c", "k"
	require.NoError(t, c.Validate())
}
