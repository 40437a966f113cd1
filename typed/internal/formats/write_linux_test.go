package formats_test

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed/internal/formats"
)

func TestAFullDiskLeavesTheFileAsItWas(t *testing.T) {
	const space = 1 << 20
	content := rows("\n", "#"+strings.Repeat(" ", space), object, cents, "")
	file := fileWith(t, content)
	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit))
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: space, Max: limit.Max}))
	err := formats.Check(paid, file)
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit))
	require.ErrorIs(t, err, syscall.EFBIG)
	require.ErrorContains(t, err, "\n+ "+tip+"\n")
	requireContent(t, file, content)
}

func TestAReadOnlyFileIsNotReplaced(t *testing.T) {
	content := rows("\n", object, cents, tip, "")
	file := fileWith(t, content)
	require.NoError(t, os.Chmod(file, 0o444))
	require.NoError(t, os.Chmod(filepath.Dir(file), 0o777))
	t.Chdir(filepath.Dir(file))
	if os.Geteuid() == 0 { // root may write any file, so this thread uses files as another user
		const nobody = 65534
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		require.NoError(t, syscall.Setfsuid(nobody))
		defer func() { require.NoError(t, syscall.Setfsuid(0)) }()
	}
	require.NoError(t, formats.Check(paid, "events.txt"))
	require.ErrorIs(t, formats.Check(withFee, "events.txt"), os.ErrPermission)
	requireContent(t, "events.txt", content)
}
