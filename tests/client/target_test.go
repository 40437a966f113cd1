package client_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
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

// The errors of mistyped targets do not contain the password, wherever it is in the text.
func TestMistypedTargetsDoNotShowThePassword(t *testing.T) {
	for _, s := range []string{
		"tcp//admin:s3cret@node", "tcp:/admin:s3cret@node", "tcp:///admin:s3cret@node", "tcp://admin:s3cret@node:1113x",
		"tcp\uff1a//admin:s3cret@node", "admin:s3cret@node", "tcp://admin:s3cret@", "tcp://admin:s3cret@node/x",
		"tcp://admin:7/s3cret@node", "tcp://admin:/s3cret@node:1113", "tcp://admin:7?s3cret@node", "tcp://admin:7#s3cret@node",
		"tcp://admin:%s3cret@node", "tcp://admin:a@b/s3cret@node", "tcp://admin:a s3cret@node", "tls://admin:[s3cret@node",
		"discover://admin:7/s3cret@name", "gossip://admin:7/s3cret@a:2113,b:2113", "gossip://admin:1,2/s3cret@a,b",
		"GossipSeeds=admin:s3cret@a:2113,b:2113", "GossipSeeds=http://admin:s3cret@a:2113,http://b:2113",
		"ClusterDns=admin:s3cret@cluster", "ConnectTo=tcp://node; admin:s3cret=x", "ConnectTo=tcp://admin:7/s3cret@node",
		"ConnectTo=tcp://node;DefaultUserCredentials=s3cret",
	} {
		_, err := eventstore.ParseTarget(s)
		require.ErrorIs(t, err, eventstore.ErrArgument, s)
		require.NotContains(t, err.Error(), "s3cret", s)
	}
}

// Targets come from files, forms and environment variables.
func TestTextAroundATargetIsIgnored(t *testing.T) {
	const target = "tcp://admin:changeit@node:1113"
	want, err := eventstore.ParseTarget(target)
	require.NoError(t, err)
	for _, s := range []string{target + "\n", target + "\r\n", " " + target + " ", "\ufeff" + target, `"` + target + `"`, "'" + target + "'\n", "\u00a0" + target} {
		got, err := eventstore.ParseTarget(s)
		require.NoError(t, err, "%q", s)
		require.Equal(t, want, got, "%q", s)
	}
}

func TestInvalidOptions(t *testing.T) {
	for says, o := range map[string]eventstore.Option{
		"WithTimeout must be positive, got 0s":             eventstore.WithTimeout(0),
		"positive interval and timeout, got 0s and 1s":     eventstore.WithHeartbeat(0, time.Second),
		"WithMaxAttempts must not be negative, got -1":     eventstore.WithMaxAttempts(-1),
		"WithMaxInFlight must be at least 1, got 0":        eventstore.WithMaxInFlight(0),
		"WithBackoff: the function is nil":                 eventstore.WithBackoff(nil),
		"WithLogger: the logger is nil":                    eventstore.WithLogger(nil),
		"an option is nil":                                 nil,
		"the password is empty":                            eventstore.WithCredentials("admin", ""),
		"the login has 300 bytes":                          eventstore.WithCredentials(string(make([]byte, 300)), "x"),
		"the login is empty":                               eventstore.WithCredentials("", "x"),
		"the password has 256 bytes, but the limit is 255": eventstore.WithCredentials("ä", string(make([]byte, 256))),
		"the password has 256 byte":                        eventstore.WithCredentials("a", string(make([]byte, 256))),
	} {
		_, err := eventstore.Connect(t.Context(), "tcp://127.0.0.1:1", o)
		require.ErrorIs(t, err, eventstore.ErrArgument, says)
		require.ErrorContains(t, err, says)
	}
}

func TestConnectStopsAtAWrongPort(t *testing.T) {
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // the server logs the malformed request of the client
	secure.StartTLS()
	defer secure.Close()
	for name, tt := range map[string]struct{ target, says string }{
		"HTTP":              {"tcp://" + web.Listener.Addr().String(), "this port speaks HTTP"},
		"TLS":               {"tcp://" + secure.Listener.Addr().String(), "TLS"},
		"plain, not TLS":    {"tls://" + web.Listener.Addr().String(), "the server does not use TLS on this port"},
		"a bad certificate": {"tls://" + secure.Listener.Addr().String(), "certificate is not accepted"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := eventstore.Connect(ctx, tt.target, eventstore.WithTimeout(time.Minute))
			require.ErrorIs(t, err, eventstore.ErrRefused)
			require.ErrorContains(t, err, tt.says)
			var op *eventstore.OpError
			require.ErrorAs(t, err, &op)
			require.Equal(t, 1, op.Attempts)
			require.NotEmpty(t, op.Addr)
		})
	}
}

func TestConnectErrorNamesAddressAndCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const addr = "127.0.0.1:1113"
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := eventstore.Connect(ctx, "tcp://"+addr, eventstore.WithDialer(memnet.New().Dial))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, addr)
		require.Regexp(t, `^connect to 127\.0\.0\.1:[0-9]+: connection refused; servers from 20.6 on .* EnableExternalTcp.* \([0-9]+ attempts in 1s\)$`, err.Error())
		var op *eventstore.OpError
		require.ErrorAs(t, err, &op)
		require.Greater(t, op.Attempts, 1, "Connect tries until the context ends")
	})
}

// The last attempt can end with the context. Its error is named only if it is another one.
func TestConnectNamesEachCauseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		for want, last := range map[string]error{"connection refused": refused, "no route": errors.New("no route")} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			attempts := 0
			_, err := eventstore.Connect(ctx, "tcp://node", eventstore.WithDialer(func(ctx context.Context, _, _ string) (net.Conn, error) {
				if attempts++; attempts == 1 {
					return nil, refused
				}
				<-ctx.Done()
				return nil, last
			}))
			cancel()
			require.Equal(t, 1, strings.Count(err.Error(), "connection refused"), "%v", err)
			require.ErrorContains(t, err, want)
		}
	})
}
