package main

import (
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestEscapeSequencesAreShownAsText(t *testing.T) {
	t.Parallel()
	const name = "a\x1b]0;x\a\u009b\u202e\tü"
	to := "--connect=" + target(t)
	for _, args := range [][]string{
		{"append", name},
		{"read", name, "-o", "json"},
		{"read", "$all"},
		{"read", name + "none"},
		{"streams", "list"},
		{"streams", "list", "-o", "json"},
		{"streams", "metadata", name, "--set", "k=\"\u009b\""},
		{"streams", "delete", name},
	} {
		var printed strings.Builder
		run(t.Context(), append(args, to), stdio{strings.NewReader("1\n"), &printed, &printed, true, true, true})
		require.Regexp(t, `a\\(x1b|u001b)\]0;x.*ü`, printed.String(), args)
		require.NotRegexp(t, "[\x1b\a\u009b\t]", printed.String(), args)
	}
	require.Equal(t, `\xff\u202e\n"\`, printable("\xff\u202e\n\"\\"))
}

func TestAClosedPipeEndsQuietly(t *testing.T) {
	t.Parallel()
	to := "--connect=" + target(t)
	r, w, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, r.Close())
	defer func() { require.NoError(t, w.Close()) }()
	for _, args := range []string{"append s", "read s", "tail s -f", "tail s -f --from 1h", "streams list", "streams list -o table"} {
		var stderr strings.Builder
		require.Equal(t, exitPipe, run(t.Context(), append(strings.Fields(args), to), stdio{in: strings.NewReader("1"), out: w, err: &stderr}), args)
		require.Empty(t, stderr.String())
	}
}

func TestListingStreamsHasALimit(t *testing.T) {
	t.Parallel()
	to := connection{Connect: target(t)}
	require.NoError(t, to.check())
	require.NoError(t, to.withClient(t.Context(), stdio{}, func(c *eventstore.Client) error {
		for _, name := range []string{"a", "b", "c"} {
			_, err := c.AppendOne(t.Context(), name, eventstore.Any, eventstore.EventData{Type: "t"})
			require.NoError(t, err)
		}
		_, err := scanStreams(t.Context(), c, "", 250, 0)
		require.ErrorContains(t, err, "found more than 2; pass a longer name prefix")
		_, err = scanStreams(t.Context(), c, "a", 250, 0)
		return err
	}))
}

// writeOnRead appends to a stream while the command waits for the answer.
type writeOnRead struct {
	io.Reader
	write func()
}

func (w writeOnRead) Read(b []byte) (int, error) {
	w.write()
	return w.Reader.Read(b)
}

func TestADeleteRemovesNoMoreThanItHasSaid(t *testing.T) {
	t.Parallel()
	to := "--connect=" + target(t)
	write := func() {
		run(t.Context(), []string{"append", "s", to}, stdio{in: strings.NewReader("1"), out: io.Discard, err: io.Discard})
	}
	write()
	var stderr strings.Builder
	std := stdio{in: writeOnRead{strings.NewReader("y"), write}, err: &stderr, inTerminal: true}
	require.Equal(t, exitFailed, run(t.Context(), []string{"streams", "delete", "s", to}, std))
	require.Contains(t, stderr.String(), "wrong expected version")
}

func TestAReplaySendsNoMoreThanItHasSaid(t *testing.T) {
	s := newScript(t, "grpc")
	s.run("echo 0 | eventstore append s\neventstore groups create s g\npark s g 1 first\nuntil parked.:1 groups list")
	park := func() { s.run("echo 1 | eventstore append s\npark s g 1 second\nuntil parked.:2 groups list") }
	var stderr strings.Builder
	std := stdio{in: writeOnRead{strings.NewReader("y"), sync.OnceFunc(park)}, err: &stderr, inTerminal: true}
	require.Equal(t, exitFailed, run(t.Context(), []string{"groups", "replay", "s", "g"}, std))
	require.Contains(t, stderr.String(), "now has 2 parked messages")
}

func TestPercentiles(t *testing.T) {
	m := measurement{total: 2 * time.Second}
	for n := 200; n > 0; n-- {
		m.calls = append(m.calls, time.Duration(n)*time.Millisecond)
	}
	require.Equal(t, benchRow{"read", 400, 2, 200, 100, 180, 198, 200}, m.row("read", 400))
}
