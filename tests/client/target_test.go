package client_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/mistyped"
	"github.com/goeventstore/eventstore/server"
)

func TestParseTarget(t *testing.T) {
	for s, want := range map[string]string{
		"tcp://127.0.0.1:1113":                             "tcp://127.0.0.1:1113",
		"tcp://node":                                       "tcp://node:1113",
		"tcp://[::1]:1200":                                 "tcp://[::1]:1200",
		"tcp://[fe80::1%25en0]":                            "tcp://[fe80::1%25en0]:1113",
		"tcp://admin:s3cret@node:1/":                       "tcp://admin:xxxxx@node:1",
		"tls://admin:p%40ss@node.example":                  "tls://admin:xxxxx@node.example:1113",
		"discover://nodes.example":                         "discover://nodes.example:2113",
		"discover://u:p@nodes:1?tls=true":                  "discover://u:xxxxx@nodes:1?tls=true",
		"gossip://a":                                       "gossip://a:2113",
		"gossip://u:p@a:1,[::1],c/":                        "gossip://u:xxxxx@a:1,[::1]:2113,c:2113",
		"gossip://a?preference=Slave&gossip=http&TLS=true": "gossip://a:2113?gossip=http&preference=Slave&tls=true",
		"tcp://a?tls=true&tlsServerName=b":                 "tls://a:1113?tlsServerName=b",
		"tcp://a?tls=false":                                "tcp://a:1113",
		"tcp://a?name=two+words%26more&timeout=1.5s":       "tcp://a:1113?name=two+words%26more&timeout=1.5s",
		"gossip://a?gossip=https&tlsCA=ca.pem":             "gossip://a:2113?gossip=https&tlsCA=ca.pem",

		"ConnectTo=tcp://u:p@a:1":                       "tcp://u:xxxxx@a:1",
		" connect to = discover://a ; Gossip Port = 7;": "discover://a:7",
		"ConnectTo=discover://u:p@a:1;UseSslConnection=True;TargetHost=b;ValidateServer=false":                                                                "discover://u:xxxxx@a:1?tls=true&tlsInsecureSkipVerify=true&tlsServerName=b",
		"ConnectTo=tcp://a;ValidateServer=true;TargetHost=b":                                                                                                  "tcp://a:1113",
		"GossipSeeds=1.2.3.4:5, b:6;DefaultUserCredentials=u:p:q;NodePreference=Slave":                                                                        "gossip://u:xxxxx@1.2.3.4:5,b:6?preference=follower",
		"GossipSeeds=https://a:1,https://b:2;UseSslConnection=true":                                                                                           "gossip://a:1,b:2?gossip=https&tls=true",
		"ConnectTo=tcp://a;GossipTimeout=500":                                                                                                                 "tcp://a:1113",
		"ClusterDns=a;ExternalGossipPort=30778;GossipTimeout=500":                                                                                             "discover://a:30778?gossipTimeout=500ms",
		"ConnectTo=tcp://a;MaxRetries=-1;MaxConcurrentItems=9;RequireMaster=FALSE":                                                                            "tcp://a:1113?maxAttempts=0&maxInFlight=9&requireLeader=false",
		"ConnectTo=tcp://a;MaxRetries=10;ReconnectionDelay=1000;OperationTimeout=2000":                                                                        "tcp://a:1113?maxAttempts=11&reconnectDelay=1s&timeout=2s",
		"ConnectTo=tcp://a;HeartBeatTimeout=500;HEARTBEAT INTERVAL=750":                                                                                       "tcp://a:1113?heartbeatInterval=750ms&heartbeatTimeout=500ms",
		"ConnectTo=tcp://a;VerboseLogging=true;MaxQueueSize=1;MaxReconnections=-1;QueueTimeout=0":                                                             "tcp://a:1113",
		"ConnectTo=tcp://a;CompatibilityMode=auto;FailOnNoServerResponse=false;ClientConnectionTimeout=1;OperationTimeoutCheckPeriod=1;MaxDiscoverAttempts=1": "tcp://a:1113",
	} {
		target, err := eventstore.ParseTarget(s)
		require.NoError(t, err, s)
		require.Equal(t, want, target.String())
	}
}

func TestInvalidTargets(t *testing.T) {
	for s, says := range map[string]string{
		"":                            "want tcp://",
		"node:1113":                   "want tcp://node:1113",
		"localhost":                   "want tcp://localhost:1113",
		"localhost:2113":              "want kurrentdb://localhost:2113",
		"admin:s3cret@node":           "want tcp://user:password@host:1113",
		"http://node:2113":            "want tcp://node:1113 for the TCP protocol, or kurrentdb://node:2113?tls=false for gRPC",
		"ftp://node":                  `unknown scheme "ftp"`,
		"tcp://:1113":                 "the host is missing",
		"tcp://::":                    "want host:port, or [address]:port",
		"tcp://node:0":                `port must be 1 to 65535, got "0"`,
		"tcp://node:99999":            "port must be 1 to 65535",
		"tcp://node/path":             "a path is not allowed",
		"tcp://node?namee=x":          `unknown key "namee", did you mean "name"?`,
		"tcp://admin:s3cret@node:bad": "not a valid URL",
		"tcp://admin:s3cret@node?x=y": "unknown key",

		"tcp://admin:s3cret@node?password=s3cret": `unknown key "password"`,
		"tcp://node?timeout=5":                    `key timeout=5: want a duration such as "1.5s"`,
		"tcp://node?maxInFlight=0":                "want a number of at least 1",
		"tcp://node?readOnly=yes":                 "want true or false",
		"tcp://node?preference=king":              `preference "king"`,
		"tcp://node?name=a&Name=b":                "key name is given twice",
		"tcp://node?name=%zz":                     "invalid escape sequence",
		"tls://node?tls=false":                    "tls=false contradicts tls://",
		"tcp://node?tlsCA=x":                      "key tlsCA has no effect without TLS",
		"tcp://node?gossip=http":                  "applies only to discover:// and gossip://",
		"gossip://a?gossip=ftp":                   "want http or https",
		"gossip://":                               "the host is missing",
		"gossip://a,,b":                           "the host is missing",
		"gossip://a:1,b:0":                        `port must be 1 to 65535, got "0"`,
		"gossip://admin:s3cret@a:1,b/c":           "a path is not allowed",
		"tls://node?tlsCA=/no/such/file":          "key tlsCA: open /no/such/file",
		"tls://node?tlsCA=doc.go":                 "contains no certificate in PEM format",
		"discover://a:1:2":                        "invalid host",

		"ConnectTo=tcp://admin:s3cret@a;Colour=red":               "unknown key (not shown",
		"ConnectTo=tcp://admin:s3cret@a;HeartbeatTimout=5":        `did you mean "HeartbeatTimeout"?`,
		"ConnectTo=tcp://a;ConnectTo=tcp://b":                     "key ConnectTo is given twice",
		"ConnectTo=tcp://admin:s3;cret@a":                         "%3B for ;",
		"ConnectTo=tcp://a;GossipSeeds=b:1":                       "exactly one of ConnectTo, ClusterDns and GossipSeeds",
		"MaxRetries=1":                                            "exactly one of ConnectTo, ClusterDns and GossipSeeds",
		"ConnectTo=http://admin:s3cret@a":                         "must begin with tcp:// or discover://",
		"ConnectTo=tcp://admin:s3cret@a?x=y":                      "must end after the port",
		"ConnectTo=tcp://admin:s3cret@a:b":                        "ConnectTo is not a valid URL",
		"ConnectTo=tcp://a;DefaultUserCredentials=s3cret":         "must be user:password",
		"ConnectTo=tcp://a;OperationTimeout=7s":                   "key OperationTimeout: want milliseconds",
		"ConnectTo=tcp://a;MaxRetries=-2":                         "want a number of at least -1",
		"ConnectTo=tcp://a;QueueTimeout=100":                      "give each call a context with a deadline",
		"ConnectTo=tcp://a;FailOnNoServerResponse=true":           "limit the attempts with MaxRetries",
		"ConnectTo=tcp://a;VerboseLogging=1":                      "want true or false",
		"ConnectTo=tcp://a;CompatibilityMode=21":                  "want disabled, auto, 5 or 20",
		"ConnectTo=tcp://a;MaxQueueSize=x":                        "want a number",
		"ConnectTo=discover://a;GossipPort=0":                     "GossipPort must be 1 to 65535",
		"GossipSeeds=http://a:1,b:2":                              "GossipSeeds must all begin with http://",
		"GossipSeeds=ftp://a:1":                                   "GossipSeeds must all begin with http://",
		"ConnectTo=tcp://a;RequireMaster=true;RequireLeader=true": "key requireLeader is given twice",
	} {
		_, err := eventstore.Connect(t.Context(), s)
		require.ErrorIs(t, err, eventstore.ErrArgument, s)
		require.ErrorContains(t, err, says, s)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

// FuzzParseTarget checks that any target is either an error, or is shown without its password. The shown text must be
// the same target.
func FuzzParseTarget(f *testing.F) {
	for _, s := range []string{
		"tcp://admin:changeit@127.0.0.1:1113", "tls://[::1]:1", "tcp://a:b@c:d@e", "tcp://:1", "http://x", "%", "tcp://u:p%zz@h",
		"tcp://h?name=a%20b&timeout=1s", "discover://u:secretpassword@h?tls=true&tlsServerName=x", "gossip://u:p@a:1,[::1],c:2113/?gossip=http",
		"gossip://a,,b", "gossip://a:1,u:p@b", "ConnectTo=tcp://admin:secretpassword@h:1; Heartbeat Timeout=5",
		"GossipSeeds=a:1,b:2;NodePreference=Slave;UseSslConnection=true", "ClusterDns=h;GossipPort=1;DefaultUserCredentials=a:secretpassword",
		"kurrentdb://u:secret/pass#word%@a:1, [::1],/?tls=0&tlsVerifyCert=false", "esdb+discover://u:secret?password@h?gossipTimeout=5&connectionName=a@b",
		"kdb://h?userCertFile=c&userKeyFile=k&keepAliveInterval=-1&node_preference=random&dnsDiscover=true",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		shows := func(text string) {
			t.Helper()
			if _, rest, ok := strings.Cut(s, "://"); ok {
				if user, host, ok := strings.Cut(rest, "@"); ok {
					if _, password, ok := strings.Cut(user, ":"); ok && len(password) > 8 && !strings.Contains(user[:len(user)-len(password)]+host, password) {
						require.NotContains(t, text, password)
					}
				}
			}
		}
		target, err := eventstore.ParseTarget(s)
		if err != nil {
			require.ErrorIs(t, err, eventstore.ErrArgument)
			return
		}
		require.NotEmpty(t, target.Addr)
		shows(target.String())
		again, err := eventstore.ParseTarget(target.String())
		require.NoError(t, err, target.String())
		require.Equal(t, target.Addr, again.Addr)
		require.Equal(t, target.Scheme, again.Scheme)
		require.Equal(t, target.TLS, again.TLS)
		require.Equal(t, target.String(), again.String())
		require.True(t, maps.Equal(target.Settings, again.Settings))
	})
}

func TestATargetIsPrintedWithoutItsPassword(t *testing.T) {
	const whole = "tcp://admin:zqxwvk@node"
	for _, target := range []eventstore.Target{
		{Scheme: "tcp", User: "admin", Password: "zqxwvk"},
		{Scheme: whole},
		{Scheme: "tcp", Addr: whole},
		{Scheme: "kurrentdb", Addr: "a:1,admin:zqxwvk"},
		{Scheme: "tcp", Addr: "node", Settings: map[string]string{"password": "zqxwvk"}},
	} {
		var out bytes.Buffer
		_, err := eventstore.ConnectTarget(t.Context(), target, withoutHosts(&out)...)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		slog.New(slog.NewJSONHandler(&out, nil)).InfoContext(t.Context(), "target", slog.Any("target", target))
		require.NotRegexp(t, mistyped.Password, fmt.Sprintf("%v %+[1]v %#[1]v %v %s", target, err, &out))
	}
}

func TestATargetCanBeChangedBeforeConnecting(t *testing.T) {
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	defer func() { _ = srv.Close() }()
	ctx := t.Context()

	target, err := eventstore.ParseTarget("tcp://admin:wrong@node?readOnly=true&failFast=true")
	require.NoError(t, err)
	there, err := eventstore.ParseTarget(srv.URL())
	require.NoError(t, err)
	target.Addr, target.Password = there.Addr, "changeit"
	target.Settings["authenticate"] = "true"
	c, err := eventstore.ConnectTarget(ctx, target)
	require.NoError(t, err)
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.ErrorIs(t, err, eventstore.ErrReadOnly)
	require.NoError(t, c.Close())

	c, err = eventstore.ConnectTarget(ctx, target, eventstore.WithoutReadOnly(), eventstore.WithoutFailFast())
	require.NoError(t, err)
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.NoError(t, err)
	require.NoError(t, c.Close())

	target.Password = "wrong"
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err = eventstore.ConnectTarget(ctx, target, eventstore.WithoutAuthenticate())
	require.NoError(t, err, "Connect does not check the credentials")
	require.NoError(t, c.Close())
}

func TestConnectTargetChecksTheTarget(t *testing.T) {
	for _, c := range []struct {
		target eventstore.Target
		says   string
	}{
		{eventstore.Target{}, `unknown scheme ""`},
		{eventstore.Target{Scheme: "http", Addr: "a:1"}, `unknown scheme "http"`},
		{eventstore.Target{Scheme: "tcp"}, "the host is missing"},
		{eventstore.Target{Scheme: "tcp", Addr: "a:0"}, `port must be 1 to 65535, got "0"`},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1,b:1"}, "want host:port"},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1", Settings: map[string]string{"timeout": "soon"}}, "key timeout=soon"},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1", Settings: map[string]string{"timeuot": "1s"}}, `did you mean "timeout"`},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1", Settings: map[string]string{"gossip": "http"}}, "key gossip"},
		{eventstore.Target{Scheme: "tls", Addr: "a:1", Settings: map[string]string{"tls": "false"}}, "contradicts"},
	} {
		_, err := eventstore.ConnectTarget(t.Context(), c.target)
		require.ErrorIs(t, err, eventstore.ErrArgument, "%+v", c.target)
		require.ErrorContains(t, err, c.says)
	}
}
