package compat

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/client/target"
)

// The files of targets have a target in each line, then a setting of the client and the value that the target gives it.
// A key without an effect must only be accepted, so its line has the address.
func TestKeysOfTargets(t *testing.T) {
	for _, name := range files(t, "targets") {
		for _, line := range lines(t, "targets/"+name) {
			fields := strings.Split(line, "\t")
			require.Len(t, fields, 3, line)
			require.Equal(t, fields[2], fmt.Sprint(settingsOf(t, fields[0])[fields[1]]), "%s: %s", name, line)
		}
	}
}

// settingsOf returns the settings that a client gets from a target.
func settingsOf(t *testing.T, text string) map[string]any {
	t.Helper()
	parsed, err := target.Parse(text)
	require.NoError(t, err)
	var o target.Options
	parsed.Apply(&o)
	settings := map[string]any{
		"address": strings.TrimSpace(strings.Join([]string{parsed.Scheme, parsed.Addr, parsed.User, parsed.Password}, " ")),
		"name":    o.Name, "timeout": o.Timeout, "heartbeatInterval": o.HeartbeatInterval, "heartbeatTimeout": o.HeartbeatTimeout,
		"maxAttempts": o.MaxAttempts, "maxInFlight": o.MaxInFlight, "maxInFlightBytes": o.MaxInFlightBytes, "queue": o.MaxWaiting,
		"failFast": o.FailFast, "readOnly": o.ReadOnly, "authenticate": o.Authenticate,
		"preference": o.Preference, "gossip": o.GossipScheme, "gossipTimeout": o.GossipTimeout,
		"tls": o.TargetTLS.On, "tlsCA": o.TargetTLS.CA, "tlsServerName": o.TargetTLS.ServerName, "tlsInsecureSkipVerify": o.TargetTLS.SkipVerify,
		"userCertFile": o.TargetTLS.UserCert, "userKeyFile": o.TargetTLS.UserKey, "grpc": o.GRPC,
	}
	if o.Batches != nil {
		settings["batches"] = *o.Batches
	}
	if o.RequireLeader != nil {
		settings["requireLeader"] = *o.RequireLeader
	}
	if o.Backoff != nil {
		settings["reconnectDelay"] = o.Backoff().(*backoff.ExponentialBackOff).InitialInterval
	}
	return settings
}

// The files of variables have a variable that eventstoretest reads in each line, and then what it is for.
func TestVariablesOfEventstoretest(t *testing.T) {
	for _, pair := range os.Environ() { // those of this run
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "GOEVENTSTORE_TEST_") {
			t.Setenv(name, "") // restores it at the end
			require.NoError(t, os.Unsetenv(name))
		}
	}
	srv, client := connect(t)
	url := strings.Replace(srv.URL(), "//", "//admin:changeit@", 1)
	for _, file := range files(t, "variables") {
		for _, line := range lines(t, "variables/"+file) {
			name, effect, _ := strings.Cut(line, "\t")
			t.Run(file+"/"+name, func(t *testing.T) {
				switch effect {
				case "server":
					t.Setenv(name, url)
					write(t.Context(), t, eventstoretest.Run(t).Client(t), t.Name(), "noted")
					_, err := client.ReadEvent(t.Context(), t.Name(), eventstore.At(0))
					require.NoError(t, err)
				case "server over gRPC":
					t.Setenv(name, strings.Replace(srv.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1)+"?tls=false")
					write(t.Context(), t, eventstoretest.Run(t).Client(t), t.Name(), "noted")
					_, err := client.ReadEvent(t.Context(), t.Name(), eventstore.At(0))
					require.NoError(t, err)
				case "gRPC with 23.10", "gRPC with 26.0", "gRPC with 26.1":
					version := strings.TrimPrefix(effect, "gRPC with ")
					t.Setenv(name, version)
					s := eventstoretest.Run(t)
					require.Regexp(t, "^kurrentdb://", s.URL())
					_, info := ask(t, s.HTTPURL(), http.MethodGet, "/info", "-", "")
					require.Contains(t, info, `"`+version+".")
				case "http":
					t.Setenv("GOEVENTSTORE_TEST_TCP", url)
					t.Setenv(name, srv.HTTPURL())
					require.Equal(t, srv.HTTPURL(), eventstoretest.Run(t).HTTPURL())
				case "disk":
					t.Setenv(name, "1")
					eventstoretest.Run(t)
					logs, err := filepath.Glob(filepath.Join(t.TempDir(), "..", "*", "eventstore.db")) // in all folders of the test
					require.NoError(t, err)
					require.Len(t, logs, 1)
				default:
					t.Fatalf("the test does not know %q", effect)
				}
			})
		}
	}
}
