package client_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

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

func TestSystemSettingsAgreeWithTheServer(t *testing.T) {
	c, ctx := embedded(t), t.Context()
	const acl = `"$userStreamAcl":{"$r":"hr"}`
	for _, test := range []struct {
		text               string
		protects, accepted bool
	}{
		{"\uFEFF{$userStreamAcl:{$r:'hr',},}", true, true},
		{`{"$USERStreamAcl":{"$r":"hr"}}`, false, true},
		{`{` + acl + `,"$systemStreamAcl":null}`, false, false},
		{`{"$userStreamAcl":{"$x":"a"},` + acl + `}`, false, false},
		{`null`, false, false},
	} {
		_, err := c.AppendOne(ctx, "$settings", eventstore.Any, eventstore.EventData{Type: "$settings", Data: []byte(test.text)})
		require.NoError(t, err)
		_, err = c.LastEvent(ctx, "s", asOperator)
		require.Equal(t, test.protects, errors.Is(err, eventstore.ErrAccessDenied), test.text)

		s, err := c.SystemSettings(ctx)
		if test.accepted {
			require.NoError(t, err, test.text)
		} else {
			require.ErrorIs(t, err, eventstore.ErrMetadata, test.text)
		}
		require.Equal(t, test.protects, s.UserStreams != nil, test.text)
	}
}
