package saga

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// asAnn creates a user who is no administrator.
func (w *world) asAnn() eventstore.Option {
	w.t.Helper()
	require.NoError(w.t, w.srv.Admin(w.t).CreateUser(w.t.Context(), admin.NewUser{Login: "ann", FullName: "Ann", Password: "secret"}))
	return eventstore.WithCredentials("ann", "secret")
}

func (w *world) setACL(stream string, acl eventstore.ACL) {
	w.t.Helper()
	_, err := w.client.SetMetadata(w.t.Context(), stream, eventstore.Any, eventstore.StreamMetadata{ACL: &acl})
	require.NoError(w.t, err)
}

func TestNewNeedsAUserWhoMayReadTheLog(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.newReplica(events, w.asAnn())
		_, err := New(t.Context(), r.client, Config{Name: "s"}, expiry(r)...)
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		require.ErrorContains(t, err, "$all")
	})
}

func TestASagaWorksWithoutTheRightToWriteMetadata(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		ann := w.asAnn()
		w.setACL(eventstore.AllStreams, eventstore.ACL{Read: []string{"ann"}})
		all, none := []string{eventstore.RoleAll}, []string{}
		acl := &eventstore.ACL{Read: all, Write: all, Delete: none, MetaRead: none, MetaWrite: none}
		require.NoError(t, w.client.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: acl}))

		r := w.newReplica(events, ann).declare(Config{}, settlement).start()
		for round := range 7 {
			w.setMany(400, aYear+time.Duration(round)*time.Second)
			time.Sleep(5 * time.Second)
		}
		w.add("lot-won", won{})
		r.waitIdle().stop()
		w.requireTypes("mail-won", "mailed")
		require.Contains(t, w.log.all(), "a saga cannot truncate the list of its deadlines, but continues")

		due := w.setDue("0", time.Minute)
		r = w.newReplica(events, ann).declare(Config{}, settlement).start()
		time.Sleep(2 * time.Minute)
		w.requireExpired("0", due)
		require.Equal(t, 399, r.Status().Open)
	})
}

func TestRunEndsIfItMayNotStoreItsDeadlines(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		ann := w.asAnn()
		w.setACL(eventstore.AllStreams, eventstore.ACL{Read: []string{"ann"}})
		w.setACL(listOfExpiry, eventstore.ACL{Write: []string{}})

		err := w.newReplica(events, ann).declare(Config{}, expiry).Run(t.Context())
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		require.ErrorContains(t, err, listOfExpiry)
		require.Contains(t, w.log.all(), "a saga stopped with an error")
	})
}
