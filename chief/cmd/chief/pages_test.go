package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The test runs each chief serve of the pages with the variables that its block sets. It changes only the addresses and
// the files.
func TestTheServeCommandsOfThePagesStart(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	pages = append(pages, "../../README.md", "../../../docs/programs/chief/migration.md")
	id := newIdentity(t, "chief")
	sides := writeFiles(t, map[string]string{"sides.yaml": "readSideId: bank-db\nhost: 127.0.0.1\nport: 1\n"})
	command := regexp.MustCompile(`(?m)^(?:export (.*)\n)?((?:\w+=\S+ )*)(?:/tmp/)?chief (serve.*)$`)

	started := 0
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, found := range command.FindAllStringSubmatch(strings.ReplaceAll(string(text), "\r", ""), -1) {
			files := strings.NewReplacer("server.pem", id.cert, "server.key", id.key, "clients.pem", id.cert, "read-sides.yaml", sides,
				"0.0.0.0", "127.0.0.1", ":9002", ":0", "50051", "1")
			environ := []string{"COS_PORT=0"}
			for variable := range strings.FieldsSeq(found[1] + " " + found[2]) {
				environ = append(environ, files.Replace(variable))
			}
			args := append(strings.Fields(found[3]), "--health", "off")
			if at := slices.Index(args, "--db"); at >= 0 {
				args[at+1] = t.TempDir()
			}

			ctx, cancel := context.WithCancel(t.Context())
			var log bytes.Buffer
			code := run(ctx, args, process{environ, &stoppingWriter{stop: cancel}, &log})
			cancel()
			require.Zero(t, code, "%s\n%s\n%s", page, found[0], &log)
			started++
		}
	}
	require.GreaterOrEqual(t, started, 6)
}
