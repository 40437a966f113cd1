package access

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAllowed(t *testing.T) {
	lists := map[string]*List{
		"shared": {Read: {"Team"}, Write: {}},
		"closed": nil, // cannot be read
	}
	c := NewControl(Options{}, func(stream string) (*List, error) {
		list, known := lists[stream]
		switch {
		case !known:
			return new(List), nil
		case list == nil:
			return nil, errors.New("the disk is broken")
		}
		return list, nil
	}, slog.New(slog.DiscardHandler))
	admin := &User{Login: "admin", Roles: []string{RoleAdmins, "admin"}}
	ada := &User{Login: "ada", Roles: []string{"team", "ada"}}
	for _, test := range []struct {
		name   string
		user   *User
		stream string
		right  Right
		want   bool
	}{
		{"built-in default", nil, "s", Write, true},
		{"built-in default of a system stream", ada, "$s", Read, false},
		{"an administrator", admin, "$s", Read, true},
		{"a role in upper case", ada, "shared", Read, true},
		{"not in the list", nil, "shared", Read, false},
		{"an empty list", ada, "shared", Write, false},
		{"an empty list, for an administrator", admin, "shared", Write, true},
		{"a right without a list", nil, "shared", Delete, true},
		{"a metastream", nil, "$$shared", Read, true},
		{"a delete of a metastream", admin, "$$shared", Delete, false},
		{"a write to the whole log", admin, AllStreams, Write, false},
		{"a list that cannot be read", admin, "closed", Read, false},
	} {
		require.Equal(t, test.want, c.Allowed(test.user, test.stream, test.right), test.name)
	}
}

func TestAllowedWithoutAnonymousUsers(t *testing.T) {
	c := NewControl(Options{NoAnonymous: true}, func(string) (*List, error) { return new(List), nil }, slog.New(slog.DiscardHandler))
	require.False(t, c.Allowed(nil, "s", Read))
	require.True(t, c.Allowed(&User{Login: "ada", Roles: []string{"ada"}}, "s", Read))
}
