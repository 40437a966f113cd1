package listener_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// withReaderOfAll runs a test with an administrator, and a user who may read $all but not the stream $secret.
func withReaderOfAll(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server, root, user *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		root := srv.Client(t)
		acl := eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{"ops"}}}
		_, err := root.SetMetadata(t.Context(), eventstore.AllStreams, eventstore.Any, acl)
		require.NoError(t, err)
		appendTo(t, root, "$secret", "a")
		test(t, srv, root, srv.Client(t, eventstore.WithCredentials("ops", "changeit")))
	})
}

func TestALinkThatWhereDropsCannotFailAListener(t *testing.T) {
	for _, usesFanout := range []bool{false, true} {
		withReaderOfAll(t, func(t *testing.T, _ *eventstoretest.Server, root, user *eventstore.Client) {
			write := func() {
				appendTo(t, root, "account-1", "a")
				linkTo(t, root, "links", "0@$secret")
			}
			write()
			cfg := onAll(eventstore.Category("account"))
			if usesFanout {
				useFanout(t, user, &cfg)
			}
			var got, patched named
			l, err := listener.New(user, cfg, got.handle)
			require.NoError(t, err)
			require.ErrorContains(t, checkBriefly(t, l, -time.Second), "0@account-1")
			stop := start(t, l)
			write()
			require.NoError(t, errors.Join(catchUpWithin(t, l, time.Second), checkBriefly(t, l, 0), waitBriefly(t, l, "account-1", 1)))
			_, err = l.RunPatch(t.Context(), listener.PatchConfig{}, patched.handle)
			require.NoError(t, errors.Join(err, stop()))
			want := []string{"0@account-1", "1@account-1"}
			require.Equal(t, want, got.get())
			require.Equal(t, want, patched.get())
		})
	}
}

// The search has read the link without its target, so Pick cannot say whether the handler gets it.
func TestWaitForALinkBesideADeniedOne(t *testing.T) {
	withReaderOfAll(t, func(t *testing.T, _ *eventstoretest.Server, root, user *eventstore.Client) {
		appendTo(t, root, "account-1", "stuck")
		linkTo(t, root, "favorites", "0@account-1")
		linkTo(t, root, "links", "0@$secret")
		cfg := onAll(eventstore.StreamPrefix("favorites"))
		cfg.Pick = func(e eventstore.ResolvedEvent) bool { return e.Event.Type == "stuck" }
		open := make(chan struct{})
		l := stuckAt(t, user, cfg, open)
		stop := start(t, l)
		require.ErrorIs(t, waitBriefly(t, l, "favorites", 0), context.DeadlineExceeded)
		close(open)
		require.NoError(t, errors.Join(waitBriefly(t, l, "favorites", 0), stop()))
	})
}

// A live link arrives with its target, and can be the record with which a later run checks its checkpoint.
func TestACheckpointAtADeniedLink(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "") // newer servers do not send the link
	for _, isLive := range []bool{false, true} {
		withReaderOfAll(t, func(t *testing.T, _ *eventstoretest.Server, root, user *eventstore.Client) {
			var got named
			l, err := listener.New(user, onAll(eventstore.Category("account")), got.handle)
			require.NoError(t, err)
			if !isLive {
				linkTo(t, root, "links", "0@$secret")
			}
			stop := start(t, l)
			if isLive {
				linkTo(t, root, "links", "0@$secret")
			}
			time.Sleep(time.Minute)
			require.Equal(t, endOfLog(t, root), l.Status().Checkpoint)
			require.NoError(t, stop())

			appendTo(t, root, "account-1", "a")
			stop = start(t, l)
			require.NoError(t, errors.Join(catchUpWithin(t, l, time.Second), stop()))
			require.Equal(t, []string{"0@account-1"}, got.get())
		})
	}
}

// A read at the position of the scavenged event finds the link.
func TestADeniedLinkDoesNotKeepAScavengedEventHeld(t *testing.T) {
	withReaderOfAll(t, func(t *testing.T, _ *eventstoretest.Server, root, user *eventstore.Client) {
		var model orders
		cfg := holding()
		writeTypes(t, root, "order-1", "bad")
		linkTo(t, root, "links", "0@$secret")
		writeTypes(t, root, "order-1", "paid")
		l := newOfKind(t, "tx", user, cfg, model.handle)
		require.NoError(t, runFor(t, l, 10*time.Second))
		require.NoError(t, root.TruncateBefore(t.Context(), "order-1", 1))
		_, err := root.Scavenge(t.Context())
		require.NoError(t, err)
		time.Sleep(10 * time.Second)
		require.NoError(t, runFor(t, l, 10*time.Second))
		require.Equal(t, "paid", model.row("order-1"))
	})
}
