package streamcopy_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/testkit/copytest"
	"github.com/goeventstore/eventstore/server"
)

// side lets the files of this package add methods.
type side struct{ copytest.Side }

func sideOf(t *testing.T, c *eventstore.Client, s *eventstoretest.Server) side {
	t.Helper()
	return side{copytest.Side{Client: c, T: t, Server: s}}
}

// newSide starts a server with projections.
func newSide(t *testing.T, version string) side {
	t.Helper()
	return side{copytest.Start(t, server.Config{Dialect: copytest.Dialect(t, version), Projections: true})}
}

// plainSide starts a server without projections.
func plainSide(t *testing.T, version string) side {
	t.Helper()
	return side{copytest.Start(t, server.Config{Dialect: copytest.Dialect(t, version)})}
}

func (s side) overGRPC() side { return side{s.OverGRPC()} }

// withTwo runs a test in virtual time, with an old server over TCP and a new one over gRPC.
func withTwo(t *testing.T, test func(t *testing.T, to, from side)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newSide(t, "23.10").overGRPC(), newSide(t, "4.1")) })
}

// copyJob is a copy between two servers.
type copyJob struct {
	streamcopy.Options

	From, To streamcopy.Server
}

// job accepts that the newer server of withTwo does not protect events behind links. requireRefused does not.
func job(to, from side) copyJob {
	return copyJob{Options: streamcopy.Options{AcceptAccess: true}, From: from.End(), To: to.End()}
}

func runJob(ctx context.Context, j copyJob) (streamcopy.Report, error) {
	return streamcopy.NewPlan(j.Options).Run(ctx, streamcopy.FromServer(j.From), streamcopy.ToServer(j.To))
}

func run(t *testing.T, j copyJob) streamcopy.Report {
	t.Helper()
	r, err := runJob(t.Context(), j)
	require.NoError(t, err, "%v", r.Errors)
	return r
}

// requireRefused checks that a dry run and a run refuse for a reason, and store nothing.
func requireRefused(t *testing.T, to side, newJob func() copyJob, reason string) {
	t.Helper()
	before := to.Position()
	for _, dry := range []bool{true, false} {
		j := newJob()
		j.DryRun, j.AcceptAccess = dry, false
		r, err := runJob(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrRefused, reason)
		require.ErrorContains(t, errors.Join(r.Errors...), reason)
	}
	require.Equal(t, before, to.Position(), reason)
}

func notes(r streamcopy.Report) string { return strings.Join(r.Notes, "\n") }
