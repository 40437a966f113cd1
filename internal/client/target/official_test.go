package target

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/client/node"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

func TestConnectionStringsOfTheOfficialClients(t *testing.T) {
	const node, nodes = "kurrentdb://a:2113", "kurrentdb+discover://a:2113"
	for s, want := range map[string]string{
		"kurrentdb://a": node, "kurrent://a/": node, "kdb://a:2113//": node, "ESDB://a,": node,
		"kurrentdb+discover://a": nodes, "kurrent+discover://a": nodes, "kdb+discover://a": nodes, "esdb+discover://a": nodes,

		"esdb://u:p@a:1 , [::1],c/?tls=False/":       "kurrentdb+discover://u:xxxxx@a:1,[::1]:2113,c:2113?tls=false",
		"esdb://[fe80::1%25en0]:1?TLS=0":             "kurrentdb://[fe80::1%25en0]:1?tls=false",
		"esdb://a?tls=true&dnsDiscover=true":         nodes,
		"esdb://a?dnsDiscover=false&tls=&tlsCAFile=": node,
		"esdb://a:2113?connectionName=me@work":       node + "?name=me%40work",
		"esdb://u:p@a?connectionName=me@work":        "kurrentdb://u:xxxxx@a:2113?name=me%40work",

		`esdb://a?TlsVerifyCert=false&tlsCaFile=C:\my ca.crt`: node + "?tlsCA=C%3A%5Cmy+ca.crt&tlsInsecureSkipVerify=true",
		"esdb://a?userCertFile=c&userKeyFile=k":               node + "?userCertFile=c&userKeyFile=k",
		"esdb+discover://a?node_preference=read_only_replica": nodes + "?preference=readOnlyReplica",

		"esdb://a?tlsVerifyCert=false&tlsCAFile=x&userCertFile=c&userKeyFile=k&tls=false": node + "?tls=false",
		"esdb://a?maxDiscoverAttempts=3&throwOnAppendFailure=false&feature=x&feature=y":   node,

		"esdb+discover://a?gossipTimeout=5":     nodes + "?gossipTimeout=5s",
		"esdb+discover://a?gossipTimeout=100":   nodes + "?gossipTimeout=100ms",
		"esdb+discover://a?gossipTimeout=750ms": nodes + "?gossipTimeout=750ms",
		"esdb://a?gossipTimeout=5":              node,

		"esdb://a?keepAliveInterval=-1&keepAliveTimeout=10000":    node + "?heartbeatInterval=24h0m0s&heartbeatTimeout=10s",
		"esdb://a?keepAliveInterval=0&discoveryInterval=0":        node,
		"esdb://a?defaultDeadline=60&discoveryInterval=60":        node + "?reconnectDelay=60ms&timeout=1m0s",
		"esdb://a?defaultDeadline=9223372036854775807":            node + "?timeout=24h0m0s",
		"esdb://a?maxInFlight=9&readOnly=true&tlsServerName=name": node + "?maxInFlight=9&readOnly=true&tlsServerName=name",
	} {
		got, err := Parse(s)
		require.NoError(t, err, s)
		require.Equal(t, want, got.String(), s)
		valid, err := got.Validate()
		require.NoError(t, err, s)
		require.Equal(t, want, valid.String(), s)
		again, err := Parse(want)
		require.NoError(t, err, s)
		require.Equal(t, want, again.String(), s)
	}
}

func TestAConnectionStringSetsTheOptions(t *testing.T) {
	got, err := Parse("esdb://u:p@a,b?nodePreference=Follower&defaultDeadline=1500")
	require.NoError(t, err)
	var o Options
	got.Apply(&o)
	want := node.Config{GRPC: true, User: "u", Password: "p", Preference: cluster.Follower, Timeout: 1500 * time.Millisecond}
	require.Equal(t, Options{Config: transport.Config{Config: want}, TargetTLS: TLS{On: true}}, o)
}

func TestPasswordsNeedNoEscapes(t *testing.T) {
	passwords := map[string]string{"p%40ss%2F": "p@ss/", "a+b%20c": "a+b c"}
	for _, p := range []string{"a/b", "a?b", "a#b", "a b", "a:b", "a@b", "a/b@c", "100%", "%zz", "a;b,c", "a?b=c", "1/2", "[ä]\\^|\"", "://", ""} {
		passwords[p] = p
	}
	for written, want := range passwords {
		got, err := Parse("esdb://admin:" + written + "@a:1,b:2/?connectionName=x@y")
		require.NoError(t, err, written)
		require.Equal(t, Target{grpcCluster, "a:1,b:2", true, "admin", want, map[string]string{"name": "x@y"}}, got)
	}
}

func TestInvalidConnectionStrings(t *testing.T) {
	for rest, says := range map[string]string{
		"":                                   "the host is missing",
		"a,,b":                               "the host is missing",
		"a:x":                                "want kurrentdb://user:password@host:2113",
		"a/db":                               "a path is not allowed",
		"a/s3cret@b":                         "want kurrentdb://user:password@host:2113. Percent-encode special characters in the user name and password",
		"a?tlsVerifyCrt=false":               `did you mean "tlsVerifyCert"?`,
		"a?tls=no":                           "key tls=no: want true or false",
		"a?tls=true&TLS=false":               "key tls is given twice",
		"a?defaultDeadline=500&timeout=1s":   "key timeout is given twice",
		"a?keepAliveInterval=-2":             "key keepAliveInterval=-2: want milliseconds, or -1",
		"a?nodePreference=king":              `preference "king"`,
		"a?maxDiscoverAttempts=x":            "want a number",
		"a?userCertFile=c":                   "requires both userCertFile and userKeyFile",
		"a?userKeyFile=k":                    "requires both userCertFile and userKeyFile",
		"a?tls=false&tlsCA=x":                "key tlsCA has no effect without TLS",
		"a,b?gossip=http":                    "key gossip does not apply to gRPC",
		"a?tls=false&tlsVerifyCert=sometime": "want true or false",
	} {
		for _, password := range []string{"s3cret", "1/s3cret", "a#s3cret", "a?s3cret", "%s3cret", "a; s3cret", "a@s3cret"} {
			_, err := Parse("esdb+discover://admin:" + password + "@" + rest)
			require.ErrorIs(t, err, transport.ErrArgument, rest)
			require.ErrorContains(t, err, says, password)
			require.NotContains(t, err.Error(), "s3cret")
		}
	}
}

func TestTheTableOfOfficialKeysIsComplete(t *testing.T) {
	var documented []string
	for _, row := range tables(t)["Keys of the official clients"] {
		k := officialKeyNamed(strings.Trim(row[0], "`"))
		require.NotNil(t, k, row[0])
		documented = append(documented, k.name)
		if k.key != "" {
			require.Contains(t, row[1], "`"+k.key+"`", k.name)
		}
	}
	require.Equal(t, officialKeyNames(), documented)
}

func TestTheNameOfTheCertificateIsEscapedOnlyWhereItMustBe(t *testing.T) {
	for file, want := range map[string]string{
		`C:\Users\Zoë O'Neil\ca.pem`: `C:\Users\Zoë O'Neil\ca.pem`,
		"/a@b/%&=+#?;,/ca.pem":       "/a@b/%25%26%3D%2B%23%3F%3B%2C/ca.pem",
	} {
		text := ForOfficialClients(url.UserPassword("admin", "changeit"), "a:1,b:2", TLS{On: true, CA: file})
		require.Equal(t, "kurrentdb://admin:changeit@a:1,b:2?tls=true&tlsCAFile="+want, text)
		parsed, err := Parse(text)
		require.NoError(t, err)
		require.Equal(t, file, parsed.Settings["tlsCA"])
	}
}
