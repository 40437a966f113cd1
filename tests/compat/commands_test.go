package compat

import (
	"bufio"
	"bytes"
	"cmp"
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
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// The files of commands have command lines of cmd/eventstore. Together with those of earlier commits, they use every
// command, flag and variable of the commit that the file is named after. The test replaces the words in capitals. NODE is
// the host and port for HTTP and gRPC, and NUMBER is that port. A line can begin with variables, as in a shell, or with
// "exit" and the exit code if that is not 0. After a tab, it can have a regular expression that the output must match, and
// after another tab the standard input. The first line can name a dialect. The server then also runs projections. Instead,
// it can name a sample in testdata/formats, on whose log the server starts.
func TestCommandLines(t *testing.T) {
	testenv.FullLaneOnly(t) // it links the program and starts it for each line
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
			commands := lines(t, "commands/"+name)
			cfg := server.Config{DB: t.TempDir()} // a log in memory has no backup
			if dialect, ok := strings.CutPrefix(commands[0], "dialect "); ok {
				cfg.Dialect, cfg.Projections, commands = withoutTLS(t, dialect), true, commands[1:]
			}
			sample, hasSample := strings.CutPrefix(commands[0], "sample ")
			if hasSample {
				require.NoError(t, samples.Unpack("../../testdata/formats/"+sample+"/eventstore.db.gz", cfg.DB))
				commands = commands[1:]
			}
			srv, err := server.Start(cfg)
			require.NoError(t, err)
			defer func() { require.NoError(t, srv.Close()) }()
			other, _ := connect(t)
			admin := strings.NewReplacer("//", "//admin:changeit@").Replace
			node := strings.TrimPrefix(srv.HTTPURL(), "http://")
			_, port, err := net.SplitHostPort(node)
			require.NoError(t, err)
			words := strings.NewReplacer("DIR", t.TempDir(), "CERT", cert, "KEY", key, "NODE", node, "NUMBER", port,
				"SERVER", admin(srv.URL()), "WEB", admin(srv.HTTPURL()), "OTHER", admin(other.URL()))
			for _, line := range commands {
				line, want, _ := strings.Cut(line, "\t")
				want, input, _ := strings.Cut(want, "\t")
				args, wantCode := strings.Fields(line), "0"
				if args[0] == "exit" {
					args, wantCode = args[2:], args[1]
				}
				for i := range args {
					args[i] = words.Replace(args[i])
				}
				first := slices.IndexFunc(args, func(arg string) bool { return !strings.Contains(arg, "=") })
				variables, args := args[:first], args[first:]
				runs := slices.ContainsFunc(args, func(arg string) bool { return arg == "-f" || arg == "--follow" })
				if slices.Contains([]string{"dev", "serve", "gateway", "page"}, args[0]) && args[1] != "--help" || runs {
					require.Regexp(t, want, firstLine(t, program, variables, args), "eventstore %s", line)
					continue
				}
				code, output := run(t, program, variables, args, cmp.Or(input, `{"by":"hand"}`))
				require.Equal(t, wantCode, strconv.Itoa(code), "eventstore %s\n%s", line, output)
				require.Regexp(t, want, output, "eventstore %s", line)
			}
		})
	}
	code, _ := run(t, program, nil, []string{"ping", "--no-such-flag"}, "")
	require.Equal(t, 2, code)
}

// run runs the program to its end. input is the line on its standard input.
func run(t *testing.T, program string, variables, args []string, input string) (code int, output string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Stdin = append(os.Environ(), variables...), strings.NewReader(input+"\n")
	out, _ := cmd.CombinedOutput() // the exit code says whether it has failed
	return cmd.ProcessState.ExitCode(), string(out)
}

// firstLine runs a program that goes on until it is stopped, and returns the first line that it prints.
func firstLine(t *testing.T, program string, variables, args []string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = append(os.Environ(), variables...), &stderr
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	_, err = cmd.StdinPipe() // it stays open, for --exit-with-stdin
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
