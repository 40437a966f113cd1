package conformance_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// The tests expect the behaviour of 4.1. Where 3.9.4 differs, they use before40.

// before40 reports whether the server is older than 4.0. The replies of these servers to refused writes have no
// current_version.
func (p *peer) before40() bool {
	p.t.Helper()
	m := p.append(newStream("version"), 7, uuid.NewString())
	require.Equal(p.t, messages.WrongExpectedVersion, m.GetResult(), "%s", m.GetMessage())
	return m.CurrentVersion == nil
}

// httpBefore40 is before40 for tests that use HTTP.
func httpBefore40(t *testing.T, a *admin.Admin) bool {
	t.Helper()
	info, err := a.Info(testContext(t))
	require.NoError(t, err)
	return strings.HasPrefix(info.Version, "3.")
}

// httpFrom20 reports whether the server is of version 20 or later, where permissions are checked before anything else.
func httpFrom20(t *testing.T, a *admin.Admin) bool {
	t.Helper()
	info, err := a.Info(testContext(t))
	require.NoError(t, err)
	return strings.HasPrefix(info.Version, "2")
}

// httpHasLevels reports whether the server is of a version from 5.0.2 to 5.0.12, where most routes need a role.
func httpHasLevels(t *testing.T, a *admin.Admin) bool {
	t.Helper()
	info, err := a.Info(testContext(t))
	require.NoError(t, err)
	version := versionNumbers(info.Version)
	return slices.Compare(version, []int{5, 0, 2}) >= 0 && slices.Compare(version, []int{6}) < 0
}

// requireRetries checks the retry count of a message. Older servers do not send it.
func requireRetries(t *testing.T, srv *eventstoretest.Server, want int, m *persistent.Message) {
	t.Helper()
	if m.Retries == 0 && want > 0 && dialPeer(t, srv).before40() {
		return
	}
	require.Equal(t, want, m.Retries)
}
