package bridge

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// Each row says when a failure proves that an append is absent. The test tries all circumstances, so that a row also fails if it
// proves that in any further one.
func TestWhichRejectionsProveAbsence(t *testing.T) {
	t.Parallel()
	var (
		always          = func(appendFailure) bool { return true }
		never           = func(appendFailure) bool { return false }
		alone           = func(f appendFailure) bool { return f.isOnlyOpen }
		directAlone     = func(f appendFailure) bool { return f.isDirect && f.isOnlyOpen }
		directUnchained = func(f appendFailure) bool { return f.isDirect && !f.isInChain }

		redirect   = rpc.NewStatus(rpc.NotFound, "Leader info available", "exception", "not-leader")
		unready    = rpc.NewStatus(rpc.Unavailable, "Server Is Not Ready")
		overloaded = rpc.NewStatus(rpc.Unavailable, "Server Is Busy")
		oversized  = rpc.NewStatus(rpc.ResourceExhausted, "Received message exceeds the maximum configured message size.")
		noAccess   = rpc.NewStatus(rpc.PermissionDenied, "Access Denied", "exception", "access-denied")
		ofProxy    = func(status int) error { return errorOfStatus(&http.Response{StatusCode: status}) }
	)
	for name, row := range map[string]struct {
		seen   failureStage
		err    error
		proves func(appendFailure) bool
	}{
		"the question before the call fails": {beforeCall, ofProxy(http.StatusBadGateway), always},

		"a wrong password":              {atOpening, rpc.NewStatus(rpc.Unauthenticated, "Unauthenticated"), always},
		"the call is denied":            {atOpening, noAccess, always},
		"a rate limit of a proxy":       {atOpening, ofProxy(http.StatusTooManyRequests), always},
		"a proxy without its node":      {atOpening, ofProxy(http.StatusServiceUnavailable), never},
		"a proxy's limit for bodies":    {atOpening, ofProxy(http.StatusRequestEntityTooLarge), alone},
		"not leader, without any reply": {atOpening, redirect, directAlone},
		"not ready, without any reply":  {atOpening, unready, never},

		"the reply is not ready":  {inReply, unready, directUnchained},
		"the reply is busy":       {inReply, overloaded, directUnchained},
		"the reply is a timeout":  {inReply, rpc.NewStatus(rpc.Unavailable, "Timeout"), never},
		"the reply is no refusal": {inReply, nil, never},

		"the call ends with not leader": {atEnd, redirect, directAlone},
		"the call ends with too large":  {atEnd, oversized, alone},
		"the call ends with not ready":  {atEnd, unready, never},
		"the call ends with busy":       {atEnd, overloaded, never},
		"the call ends with a denial":   {atEnd, noAccess, never},
		"the call ends with OK":         {atEnd, io.EOF, never},
		"the call is reset":             {atEnd, errorOfTransport(errors.New("REFUSED_STREAM")), never},
		"the call falls silent":         {atEnd, ErrSilent, never},
	} {
		for bits := range 8 {
			f := appendFailure{err: row.err, seen: row.seen, isDirect: bits&1 != 0, isOnlyOpen: bits&2 != 0, isInChain: bits&4 != 0}
			require.Equal(t, row.proves(f), f.provesAbsence(), "%s: %+v", name, f)
		}
	}
}
