package examples_test

import (
	"bufio"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The tests of how-to/test-in-docker.md run three times on a server in another process, which starts after them.
func TestTheDockerPageWorksWithAServerThatStartsLate(t *testing.T) {
	testenv.FullLaneOnly(t) // it builds the CLI
	program := filepath.Join(t.TempDir(), "eventstore.exe")
	goTool(t, nil, "build", "-C", "../../cmd/eventstore", "-o", program)

	// Like Docker, the port accepts and closes connections before the server has started.
	early, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	_, port, _ := strings.Cut(early.Addr().String(), ":")
	overGRPC := "kurrentdb://127.0.0.1:" + port + "?tls=false"
	wait := startPageTests(t, overGRPC)
	attempt, err := early.Accept()
	require.NoError(t, err)
	require.NoError(t, attempt.Close())
	require.NoError(t, early.Close())
	time.Sleep(time.Second)

	overTCP := startDevProcess(t, program, port)
	wait()
	startPageTests(t, overTCP)()

	placed := 0
	client := eventstoretest.Run(t, eventstoretest.External(overGRPC)).Client(t)
	for e, err := range client.ReadAll(t.Context(), eventstore.Start) {
		require.NoError(t, err)
		if e.Link == nil && e.Event.Type == "placed" {
			placed++
		}
	}
	require.Equal(t, 2*3*4, placed, "two protocols, three runs, four orders")
}

// startPageTests starts a process with the tests of the page, and returns a function that requires them to pass.
func startPageTests(t *testing.T, connectionString string) (wait func()) {
	t.Helper()
	var output strings.Builder
	const tests = "^(TestAnOrderIsPlacedOnlyOnce|TestTheListenerCountsOrders|TestTheWorkerGetsAnOrder|TestBalances|TestSaga)$"
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.count=3", "-test.run="+tests)
	cmd.Env = append(os.Environ(), "TEST_EVENTSTORE_URL="+connectionString)
	cmd.Stdout, cmd.Stderr = &output, &output
	require.NoError(t, cmd.Start())
	return func() {
		err := cmd.Wait()
		require.NoError(t, err, output.String())
	}
}

// startDevProcess runs eventstore dev until the test ends, and returns its connection string for TCP.
func startDevProcess(t *testing.T, program, port string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, "dev", "--port", port)
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	line, err := bufio.NewReader(stderr).ReadString('\n')
	require.NoError(t, err)
	overTCP, found := strings.CutPrefix(strings.TrimSpace(line), "TCP: ")
	require.True(t, found, line)
	return overTCP
}
