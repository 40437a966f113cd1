package main

import (
	"bufio"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// program is a running program.
type program struct {
	t    *testing.T
	in   io.WriteCloser
	out  *bufio.Scanner
	done chan error
}

func start(t *testing.T, args ...string) *program {
	t.Helper()
	in, commands := io.Pipe()
	answers, out := io.Pipe()
	p := &program{t: t, in: commands, out: bufio.NewScanner(answers), done: make(chan error, 1)}
	go func() {
		err := run(t.Context(), args, in, out)
		_ = out.CloseWithError(io.EOF)
		p.done <- err
	}()
	require.True(t, p.out.Scan())
	require.Equal(t, usage, p.out.Text())
	return p
}

func (p *program) stop() {
	p.t.Helper()
	require.NoError(p.t, p.in.Close())
	require.NoError(p.t, <-p.done)
}

// ask returns the answer to a command, which has one line.
func (p *program) ask(command string) string {
	_, _ = fmt.Fprintln(p.in, command)
	p.out.Scan()
	return p.out.Text()
}

// wait waits until a command has an answer.
func (p *program) wait(command, answer string) {
	p.t.Helper()
	require.Eventually(p.t, func() bool { return p.ask(command) == answer }, 30*time.Second, 10*time.Millisecond, "%s: %s", command, answer)
}

func TestArticlesAreFound(t *testing.T) {
	p := start(t)
	require.Equal(t, "inserted", p.ask("write 7 Fresh apples from the garden"))
	p.wait("find apple", "7: Fresh apples from the garden")
	require.Equal(t, "updated", p.ask("write 7 Pears"))
	p.wait("find pear", "7: Pears")
	require.Equal(t, "nothing was found", p.ask(`find apple "`))
	require.Equal(t, "deleted", p.ask("delete 7"))
	p.wait("find pear", "nothing was found")
	require.Equal(t, `error: "07" is not a valid article number`, p.ask("write 07 Plums"))
	require.Equal(t, usage, p.ask("help"))
	p.stop()
}

// The index answers searches at each moment of a rebuild, also when the program is started again in the meantime.
func TestSearchesDuringARebuild(t *testing.T) {
	folder := t.TempDir()
	p := start(t, "-data", folder)
	articles := testenv.ByLane(100, 300)
	for i := range articles {
		require.Equal(t, "inserted", p.ask(fmt.Sprintf("write %d article number n%d", i, i)))
	}
	last := articles - 1
	p.wait(fmt.Sprint("find n", last), fmt.Sprintf("%d: article number n%d", last, last))
	for generation := 2; generation <= 4; generation++ {
		require.Equal(t, fmt.Sprint("building generation ", generation), p.ask("rebuild"))
		if generation == 3 {
			p.stop()
			p = start(t, "-data", folder)
		}
		for live := ""; live != fmt.Sprintf("generation %d answers searches", generation); live = p.ask("status") {
			for _, n := range []int{0, articles / 2, last} {
				require.Equal(t, fmt.Sprintf("%d: article number n%d", n, n), p.ask(fmt.Sprint("find n", n)))
			}
		}
	}
	p.stop()
}
