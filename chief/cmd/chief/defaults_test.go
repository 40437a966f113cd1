package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMistypedStoreDoesNotMeanMemory(t *testing.T) {
	environ := append(serveHandler(t, &texts{}), "COS_PORT=0", "CHIEF_DIR="+t.TempDir())
	require.Contains(t, fail(t, exitFailed, environ, "serve", "--health", "off"), "no store is set")
}

func TestApplicationsOnAServerCannotShareTheDefaultName(t *testing.T) {
	for _, args := range []string{"serve --health off", "import --journal postgres://127.0.0.1:1/old"} {
		environ := append(serveHandler(t, &texts{}), "COS_PORT=0", "COS_SERVICE_NAME=")
		text := fail(t, exitFailed, environ, strings.Fields(args+" --connect tcp://127.0.0.1:1")...)
		require.Contains(t, text, "COS_SERVICE_NAME is not set")
		require.Contains(t, text, "set COS_SERVICE_NAME=chiefofstate to keep them")
	}
}

func TestOnlyThisMachineCanConnectByDefault(t *testing.T) {
	n := start(t, append(serveHandler(t, &texts{}), "COS_ADDRESS=", "COS_SERVER_PROTOCOL=both", "COS_HTTP_PORT=0", "COS_UNKNOWN=1"))
	require.Regexp(t, `^127\.0\.0\.1:`, n.addresses[0])
	require.Regexp(t, `^http://127\.0\.0\.1:`, n.addresses[1])

	firstLine, _, _ := strings.Cut(n.end(), "\n")
	require.Contains(t, firstLine, "COS_ADDRESS")
	require.Contains(t, firstLine, `"address":"127.0.0.1"`)
}

func TestAnEmptyAddressDoesNotMeanTheDefaultServer(t *testing.T) {
	t.Setenv("CHIEF_ADDRESS", `""`)
	t.Setenv("CHIEF_MANAGER_ADDRESS", "127.0.0.1:1")
	require.NoError(t, cleanProcessVariables())
	require.Contains(t, fail(t, exitUsage, nil, "readside", "restart", "--id", "bank"), `(CHIEF_ADDRESS): "" is not HOST:PORT`)
}
