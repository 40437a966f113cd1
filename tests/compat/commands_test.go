package compat

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// The files of commands have command lines of cmd/eventstore. Together with those of earlier commits, they use every
// command and every flag of the commit that the file is named after. The test replaces the words in capitals. After a
// tab, a line can have a regular expression that the output must match.
func TestCommandLines(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	program := filepath.Join(dir, "eventstore")
	if runtime.GOOS == "windows" {
		program += ".exe"
	}
	const source = "../../cmd/eventstore"
	_, err := os.ReadDir(source) // tells go test that a result is old when a file there has changed
	require.NoError(t, err)
	out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", program, source).CombinedOutput()
	require.NoError(t, err, "%s", out)
	cert, key := certificate(t, dir)
	for _, name := range files(t, "commands") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv, err := server.Start(server.Config{DB: t.TempDir()}) // a log in memory has no backup
			require.NoError(t, err)
			defer func() { require.NoError(t, srv.Close()) }()
			other, _ := connect(t)
			admin := strings.NewReplacer("//", "//admin:changeit@").Replace
			words := strings.NewReplacer("DIR", t.TempDir(), "CERT", cert, "KEY", key,
				"SERVER", admin(srv.URL()), "WEB", admin(srv.HTTPURL()), "OTHER", admin(other.URL()))
			for _, line := range lines(t, "commands/"+name) {
				line, want, _ := strings.Cut(line, "\t")
				args := strings.Fields(line)
				for i := range args {
					args[i] = words.Replace(args[i])
				}
				runs := slices.ContainsFunc(args, func(arg string) bool { return arg == "-f" || arg == "--follow" })
				if args[0] == "serve" && args[1] != "--help" || runs {
					require.Regexp(t, want, firstLine(t, program, args), "eventstore %s", line)
					continue
				}
				code, output := run(t, program, args)
				require.Equal(t, 0, code, "eventstore %s\n%s", line, output)
				require.Regexp(t, want, output, "eventstore %s", line)
			}
		})
	}
	code, _ := run(t, program, []string{"ping", "--no-such-flag"})
	require.Equal(t, 2, code)
}

// run runs the program to its end. An event is on its standard input.
func run(t *testing.T, program string, args []string) (code int, output string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(`{"by":"hand"}` + "\n")
	out, _ := cmd.CombinedOutput() // the exit code says whether it has failed
	return cmd.ProcessState.ExitCode(), string(out)
}

// firstLine runs a program that goes on until it is stopped, and returns the first line that it prints.
func firstLine(t *testing.T, program string, args []string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	output := bufio.NewScanner(stdout)
	printed := output.Scan()
	cancel()
	_ = cmd.Wait() // it was killed
	require.True(t, printed, "eventstore %s\n%s", strings.Join(args, " "), stderr.String())
	return output.Text()
}

// certificate writes a certificate for the loopback interface and its key.
func certificate(t *testing.T, dir string) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	require.NoError(t, err)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	require.NoError(t, os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	require.NoError(t, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), 0o600))
	return cert, key
}
