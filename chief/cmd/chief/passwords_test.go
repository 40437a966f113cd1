package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/mistyped"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// No command line has a write handler or valid settings, so the program opens no port and connects to nothing.
func TestNoErrorHasThePasswordOfAMisplacedTarget(t *testing.T) {
	lines := []string{
		"VALUE", "readside VALUE", "serve VALUE", "serve --VALUE", "serve --memory=VALUE", "serve --connect VALUE", "serve --health VALUE", "serve --db VALUE",
		"scavenge --tls-ca VALUE", "COS_PORT=VALUE serve", "COS_ADDRESS=VALUE serve", "CHIEF_TLS_CERT=VALUE serve", "OTEL_EXPORTER_OTLP_ENDPOINT=VALUE serve",
		"COS_READ_SIDE_ENABLED=true COS_READ_SIDE_CONFIG=VALUE serve", "COS_DB_PORT=VALUE import --dry-run", "LOG_LEVEL=VALUE serve", "serve --password VALUE",
	}
	targets := mistyped.Targets()
	for i := 0; i < len(targets); i += testenv.ByLane(23, 1) {
		var environ, args []string
		for word := range strings.FieldsSeq(lines[i%len(lines)]) {
			if filled := strings.ReplaceAll(word, "VALUE", targets[i]); len(args) == 0 && strings.Contains(word, "=") {
				environ = append(environ, filled)
			} else {
				args = append(args, filled)
			}
		}
		var out bytes.Buffer
		require.NotZero(t, run(t.Context(), args, process{environ, &out, &out}))
		assert.NotRegexp(t, mistyped.Password, out.String(), "%q %q", environ, args)
	}
}

func TestNoErrorHasThePasswordOfAMistypedJournal(t *testing.T) {
	for _, text := range mistyped.With("postgres://ada:PW@node:port/db", "postgres://ada:PW:x/db", "postgres//ada:PW@node", "ada:PW@node?a=b", "password=PW port") {
		_, err := parseJournal(text)
		if err != nil { // some passwords make a valid URL with another meaning
			assert.NotRegexp(t, mistyped.Password, err.Error(), text)
			require.ErrorContains(t, err, "want postgres://user:password@host", text)
		}
	}
	_, err := parseJournal("postgres://ada:zqxwvk@node?sslmode=verify-ca&sslrootcert=missing.pem")
	require.ErrorContains(t, err, "open missing.pem")
	config, err := parseJournal("host=/run/db password=a:b@c")
	require.NoError(t, err)
	require.Equal(t, "a:b@c", config.Password)
}

func TestTheLogHasNoPasswordOfAMisplacedTarget(t *testing.T) {
	log := start(t, append(serveHandler(t, &texts{}), "COS_SERVICE_NAME=tcp://admin:zqxwvk@node")).end()
	require.Contains(t, log, `"category":"tcp://admin:..."`)
	require.NotContains(t, log, "zqxwvk")
}
