package client_test

import (
	"encoding/json"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// guarded is a server that checks permissions, with a client of an administrator.
type guarded struct {
	*eventstore.Client
	t   *testing.T
	srv *eventstoretest.Server
	ada eventstore.CallOption // a user in the group hr
}

func onGuardedServers(t *testing.T, test func(*testing.T, *guarded)) {
	t.Helper()
	for name, opts := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory(), eventstoretest.ForceEmbedded()},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS()},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, opts...)
				ada := admin.NewUser{Login: "ada", FullName: "Ada", Password: "secret", Groups: []string{"hr"}}
				require.NoError(t, srv.Admin(t).CreateUser(t.Context(), ada))
				test(t, &guarded{Client: srv.Client(t), t: t, srv: srv, ada: eventstore.As("ada", "secret")})
			})
		})
	}
}

// fill appends three events to a stream, and gives it exactly the metadata.
func (g *guarded) fill(stream, metadata string) {
	g.t.Helper()
	_, err := g.Append(g.t.Context(), stream, eventstore.Any, numbered(3))
	require.NoError(g.t, err)
	_, err = g.SetRawMetadata(g.t.Context(), stream, eventstore.Any, []byte(metadata))
	require.NoError(g.t, err)
}

func (g *guarded) metadata(stream string) eventstore.StreamMetadata {
	g.t.Helper()
	m, err := g.Metadata(g.t.Context(), stream)
	require.NoError(g.t, err)
	return m
}

// Delete is refused for exactly the ACLs that a blind SetMetadata keeps, or refuses to decide on.
func TestOnlyAnACLThatProtectsStays(t *testing.T) {
	const (
		onlyHR  = `{"$acl":{"$r":"hr","$w":"hr","$d":"hr","$mr":"hr","$mw":"hr"}}`
		nothing = eventstore.RoleAdmins
	)
	all := func(role string) *eventstore.ACL {
		list := []string{role}
		return &eventstore.ACL{Read: list, Write: list, Delete: list, MetaRead: list, MetaWrite: list}
	}
	type settings = eventstore.SystemSettings

	onGuardedServers(t, func(t *testing.T, g *guarded) {
		for _, tt := range []struct {
			stream, metadata string
			defaults         settings
			isAda, protects  bool
			isUnknown        bool
		}{
			{stream: "open defaults", metadata: onlyHR, protects: true},
			{stream: "open defaults, as a user", metadata: onlyHR, isAda: true, protects: true},
			{stream: "only writing", metadata: `{"$acl":{"$w":[]}}`, protects: true},
			{stream: "lenient JSON", metadata: `{"$acl":{"$r":"hr",},}`, protects: true},
			{stream: "other defaults", metadata: onlyHR, defaults: settings{UserStreams: all("sales")}, protects: true},
			{stream: "$open system streams", metadata: onlyHR, defaults: settings{SystemStreams: all("$all")}, protects: true},
			{stream: "$open system streams, as a user", metadata: onlyHR, defaults: settings{SystemStreams: all("$all")}, isAda: true, protects: true},

			{stream: "no ACL", metadata: `{}`},
			{stream: "for everybody", metadata: `{"$acl":{"$r":["hr","$all"]}}`},
			{stream: "ignored by servers", metadata: `{"$acl":{"$r":"hr"},"$maxCount":"3"}`},
			{stream: "equal defaults", metadata: onlyHR, defaults: settings{UserStreams: all("hr")}},
			{stream: "closed defaults", metadata: onlyHR, defaults: settings{UserStreams: all(nothing)}},
			{stream: "$system", metadata: onlyHR},

			{stream: "closed defaults, as a user", metadata: onlyHR, defaults: settings{UserStreams: all(nothing)}, isAda: true, isUnknown: true},
			{stream: "other defaults, as a user", metadata: onlyHR, defaults: settings{UserStreams: all("sales")}, isAda: true, isUnknown: true},
			{stream: "$system, as a user", metadata: onlyHR, isAda: true, isUnknown: true},
		} {
			require.NoError(t, g.SetSystemSettings(t.Context(), settings{}))
			require.NoError(t, g.SetSystemSettings(t.Context(), tt.defaults))
			user := eventstore.Options()
			if tt.isAda {
				user = g.ada
			}

			g.fill(tt.stream, tt.metadata)
			_, err := g.SetMetadata(t.Context(), tt.stream, eventstore.Any, eventstore.StreamMetadata{MaxCount: 9}, user)
			if tt.isUnknown {
				require.ErrorIs(t, err, eventstore.ErrArgument, tt.stream)
				require.Regexp(t, "to keep the ACL, .*; to remove it, ", err.Error())
				stored := g.metadata(tt.stream)
				require.JSONEq(t, onlyHR, string(stored.Raw))
				_, err = g.SetMetadata(t.Context(), tt.stream, stored.Version, eventstore.StreamMetadata{MaxCount: 9}, user)
			}
			require.NoError(t, err, tt.stream)
			require.Equal(t, tt.protects, g.metadata(tt.stream).ACL != nil, tt.stream)
			require.EqualValues(t, 9, g.metadata(tt.stream).MaxCount, tt.stream)

			g.fill(tt.stream, tt.metadata)
			_, err = g.Delete(t.Context(), tt.stream, eventstore.Any, user)
			if tt.protects || tt.isUnknown {
				require.ErrorIs(t, err, eventstore.ErrArgument, tt.stream)
				require.False(t, eventstore.MaybeApplied(err))
				require.Len(t, visible(t, g.Client, tt.stream), 6, tt.stream)
				_, err = g.Delete(t.Context(), tt.stream, eventstore.Any, user, eventstore.DropACL())
			}
			require.NoError(t, err, tt.stream)
			require.True(t, g.isSoftDeleted(tt.stream), tt.stream)
		}
	})
}

func TestBlindMetadataUncoversOnlyWhatTheCallerHasSeen(t *testing.T) {
	const covered = `{"$tb":2,"$acl":{"$r":"hr"}}`
	type metadata = eventstore.StreamMetadata
	uncovered := func(m metadata) metadata {
		m.TruncateBefore = 0
		m.ACL = nil
		m.MaxCount = 9
		return m
	}

	onGuardedServers(t, func(t *testing.T, g *guarded) {
		g.fill("template", `{"$maxCount":9}`)
		for stream, tt := range map[string]struct {
			expected eventstore.ExpectedVersion
			change   func(stored metadata) metadata
			want     string
		}{
			"Any":                             {eventstore.Any, func(metadata) metadata { return metadata{MaxCount: 9} }, `{"$maxCount":9,"$tb":2,"$acl":{"$r":"hr"}}`},
			"StreamExists":                    {eventstore.StreamExists, func(metadata) metadata { return metadata{MaxCount: 9} }, `{"$maxCount":9,"$tb":2,"$acl":{"$r":"hr"}}`},
			"another ACL":                     {eventstore.Any, func(metadata) metadata { return metadata{ACL: &eventstore.ACL{}} }, `{"$tb":2,"$acl":{}}`},
			"another stream":                  {eventstore.Any, func(metadata) metadata { return g.metadata("template") }, `{"$maxCount":9,"$tb":2,"$acl":{"$r":"hr"}}`},
			"a changed read":                  {eventstore.Any, uncovered, `{"$maxCount":9}`},
			"an emptied read":                 {eventstore.Any, func(m metadata) metadata { return metadata{Raw: m.Raw} }, `{}`},
			"a zero value at a named version": {0, func(metadata) metadata { return metadata{} }, `{}`},
			"a named version":                 {0, func(metadata) metadata { return metadata{MaxCount: 9} }, `{"$maxCount":9}`},
		} {
			g.fill(stream, covered)
			_, err := g.SetMetadata(t.Context(), stream, tt.expected, tt.change(g.metadata(stream)))
			require.NoError(t, err, stream)
			require.JSONEq(t, tt.want, string(g.metadata(stream).Raw), stream)
		}
	})
}

func TestEmptyMetadataIsRefusedWhereItWouldUncoverEvents(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		for stored, isRefused := range map[string]bool{
			`{"$tb":2}`:                    true,
			`{"$acl":{"$r":"hr"}}`:         true,
			`{"$acl":{"$r":"$all"}}`:       false,
			`{"$maxAge":60}`:               false,
			`{"$tb":2,"$maxCount":"many"}`: false, // servers ignore it
		} {
			for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.StreamExists} {
				g.fill(stored, stored)
				empty := eventstore.StreamMetadata{Custom: map[string]json.RawMessage{}}

				_, err := g.SetMetadata(t.Context(), stored, expected, empty)

				if isRefused {
					require.ErrorIs(t, err, eventstore.ErrArgument, stored)
					require.Equal(t, stored, string(g.metadata(stored).Raw))
					continue
				}
				require.NoError(t, err, stored)
				require.Equal(t, "{}", string(g.metadata(stored).Raw))
			}
		}
	})
}

func TestHardDeletedSettingsAreNoSettings(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		require.NoError(t, g.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: &eventstore.ACL{}}))
		require.NoError(t, errorOf(g.HardDelete(t.Context(), "$settings", eventstore.Any)))
		g.fill("salary", `{"$acl":{"$r":"hr"}}`)

		settings, err := g.SystemSettings(t.Context())
		require.NoError(t, err)
		require.Zero(t, settings)

		require.ErrorIs(t, errorOf(g.Delete(t.Context(), "salary", eventstore.Any)), eventstore.ErrArgument)
		require.NoError(t, errorOf(g.SetMetadata(t.Context(), "salary", eventstore.Any, eventstore.StreamMetadata{MaxCount: 9})))
		require.NotNil(t, g.metadata("salary").ACL)
	})
}

func TestARetentionAtEachStartBringsNoDeletedEventBack(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		g.fill("cart", `{}`)
		_, err := g.Delete(t.Context(), "cart", eventstore.Any)
		require.NoError(t, err)

		for range 3 {
			_, err = g.SetMetadata(t.Context(), "cart", eventstore.Any, eventstore.StreamMetadata{MaxCount: 9})
			require.NoError(t, err)
			require.Empty(t, visible(t, g.Client, "cart"))
		}
	})
}

func TestBlindMetadataUndoesNoConcurrentProtection(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		var isDelayed atomic.Bool
		g.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && !isDelayed.Swap(true) {
				return eventstoretest.Delay(time.Second)
			}
			return eventstoretest.Pass
		})
		operator := g.srv.Client(t)
		time.AfterFunc(time.Second/2, func() {
			_, err := operator.SetRawMetadata(t.Context(), "salary", eventstore.Any, []byte(`{"$acl":{"$r":"hr"}}`))
			assert.NoError(t, err)
		})

		_, err := g.SetMetadata(t.Context(), "salary", eventstore.Any, eventstore.StreamMetadata{MaxCount: 9})

		require.NoError(t, err)
		require.JSONEq(t, `{"$maxCount":9,"$acl":{"$r":"hr"}}`, string(g.metadata("salary").Raw))
	})
}

func TestSettingsForSystemStreamsOpenNoUserStream(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		onlyHR := &eventstore.ACL{Read: []string{"hr"}}
		require.NoError(t, g.SetSystemSettings(t.Context(), eventstore.SystemSettings{SystemStreams: onlyHR}))
		require.NoError(t, g.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: onlyHR}))

		err := g.SetSystemSettings(t.Context(), eventstore.SystemSettings{SystemStreams: onlyHR})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		stored, err := g.SystemSettings(t.Context())
		require.NoError(t, err)
		require.Equal(t, onlyHR, stored.UserStreams)

		require.NoError(t, g.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: &eventstore.ACL{}, SystemStreams: onlyHR}))
	})
}

func TestARetriedDeleteLeavesARecreatedStreamAlone(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		blindToMetadata := eventstore.SystemSettings{UserStreams: &eventstore.ACL{MetaRead: []string{}}}
		require.NoError(t, g.SetSystemSettings(t.Context(), blindToMetadata))

		for stream, tt := range map[string]struct {
			user eventstore.CallOption
			lost messages.Command
			left []int64
		}{
			"applied":                         {eventstore.Options(), messages.DeleteStreamCompleted, []int64{3}},
			"applied, without metadata":       {g.ada, messages.DeleteStreamCompleted, []int64{3}},
			"never arrived":                   {eventstore.Options(), messages.DeleteStream, nil},
			"never arrived, without metadata": {g.ada, messages.DeleteStream, nil},
		} {
			g.fill(stream, `{}`)
			dropFirst(g.srv, tt.lost)
			time.AfterFunc(time.Second, func() {
				_, err := g.Append(t.Context(), stream, eventstore.Any, numbered(1))
				assert.NoError(t, err)
			})

			_, err := g.srv.Client(t).Delete(t.Context(), stream, eventstore.Any, tt.user)

			if tt.left == nil {
				require.NoError(t, err, stream)
				require.True(t, g.isSoftDeleted(stream), stream)
				continue
			}
			require.True(t, eventstore.MaybeApplied(err), "%s: %v", stream, err)
			require.Equal(t, tt.left, visible(t, g.Client, stream), stream)
		}
	})
}

func (g *guarded) isSoftDeleted(stream string) bool {
	g.t.Helper()
	m := g.metadata(stream)
	return m.SoftDeleted()
}

// visible returns the numbers of the events that a read of the stream gives.
func visible(t *testing.T, c *eventstore.Client, stream string) (numbers []int64) {
	t.Helper()
	for e, err := range c.ReadStream(t.Context(), stream, eventstore.Start) {
		require.NoError(t, err)
		numbers = append(numbers, e.Event.Number)
	}
	return numbers
}
