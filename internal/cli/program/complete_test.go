package program_test

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/cli/program"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// complete returns the answer to a shell, for a program whose streams are names.
func complete(t *testing.T, names []string, args ...string) (lines []string, asked program.Request) {
	t.Helper()
	var line struct {
		Read struct {
			Stream  string `arg:""`
			Connect string
			Count   int  `short:"n"`
			Follow  bool `short:"f"`
		} `aliases:"cat" cmd:""`
	}
	var out strings.Builder
	require.True(t, program.CompleteNames(kong.Must(&line, kong.Writers(&out, &out)), args, func(r program.Request) []string {
		asked = r
		return names
	}))
	return strings.FieldsFunc(out.String(), func(r rune) bool { return r == '\n' }), asked
}

func TestCompletionUsesTheWordsBeforeIt(t *testing.T) {
	for _, line := range []string{
		`p read --connect tcp://a:b@c:1?d=e -f -n 3 x`,
		`p  cat --connect='tcp://a:b@c:1?d=e' -- x`,
		"p read \\\n --connect \"tcp://a:b@c:1?\"d\\=e x",
	} {
		lines, r := complete(t, []string{"xy", "y"}, "__complete-bash", line, "x")
		require.Equal(t, []string{"xy"}, lines, line)
		require.Equal(t, "stream", r.Value.Name)
		require.Equal(t, "tcp://a:b@c:1?d=e", r.Given["connect"])
	}
}

func TestCompletionLeavesOutControlCharacters(t *testing.T) {
	lines, _ := complete(t, []string{"a\nb", "a\x1b[2J", "a\tb", "a\u009b", "a\u202e", "a\xff", "<files>", "a ü"}, "__complete-words", "read", "")
	require.Equal(t, []string{"a ü"}, lines)
}

func TestBashReadsACompletedNameAsText(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("NOT TESTED: the quoting for bash, because Windows passes arguments differently")
	}
	if _, err := exec.LookPath("bash"); err != nil {
		testenv.Missing(t, fmt.Errorf("install bash to test its quoting: %w", err))
	}
	const name = "a:b $HOME $(echo x) `echo y` *?[a] {1,2} 'q' \"d\" \\ ! ~ ; & | < # ü."
	for _, c := range []struct{ kept, replaced, closing string }{
		{"", "", ""}, {"a:", `b\ \$`, ""}, {"'", "a:b $", "'"}, {`"`, `a:b \$`, `"`}, {"'a':", "b", ""},
	} {
		lines, _ := complete(t, []string{name}, "__complete-bash", "p read "+c.kept+c.replaced, c.replaced)
		require.Len(t, lines, 1, c)
		printed, err := exec.CommandContext(t.Context(), "bash", "-c", "printf '[%s]' "+c.kept+lines[0]+c.closing).Output()
		require.NoError(t, err)
		require.Equal(t, "["+name+"]", string(printed))
	}
}
