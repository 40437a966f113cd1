package access

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
)

// metadataPrefix is put before a stream's name to form the name of its metastream, which holds its metadata.
const metadataPrefix = "$$"

// Control checks permissions.
type Control struct {
	options  Options
	aclOf    func(stream string) (*List, error) // returns the committed access list of a stream
	log      *slog.Logger
	defaults atomic.Pointer[Settings] // the ACLs from the stream $settings, for streams that have none of their own
	changes  atomic.Uint64
}

// Options say what differs between versions.
type Options struct {
	NoAnonymous bool // anonymous users have no permissions
	// MetaOfMeta makes the metastream of a metastream a system stream. Otherwise nobody may access it.
	MetaOfMeta bool
}

// NewControl returns a Control with the built-in default ACLs. lists returns the committed ACL of a stream.
func NewControl(o Options, lists func(stream string) (*List, error), log *slog.Logger) *Control {
	a := &Control{options: o, aclOf: lists, log: log}
	a.defaults.Store(BuiltInSettings)
	return a
}

// SetDefaults sets the ACLs for streams that have none of their own.
func (a *Control) SetDefaults(s *Settings) { a.defaults.Store(s) }

// Changed is called when an ACL or the defaults have changed.
func (a *Control) Changed() { a.changes.Add(1) }

// Version changes with every call of Changed. A granted permission stays valid as long as the version is the same.
func (a *Control) Version() uint64 { return a.changes.Load() }

// Allowed reports whether a user has a permission on a stream. u is nil for an anonymous user. The stream's ACL takes
// precedence, then the one in $settings, then the built-in default.
func (a *Control) Allowed(u *User, stream string, r Right) bool {
	if u == nil && a.options.NoAnonymous {
		return false
	}

	if base, ok := strings.CutPrefix(stream, metadataPrefix); ok {
		// Nobody can delete a stream that holds metadata. Some server versions also forbid all access to metadata
		// about metadata.
		isForbidden := r == Delete || strings.HasPrefix(base, metadataPrefix) && !a.options.MetaOfMeta
		if isForbidden {
			return false
		}

		// Access to metadata is governed by the permissions $mr and $mw of the stream that it describes.
		stream, r = base, metaRight(r)
	}

	modifies := r == Write || r == Delete
	if stream == AllStreams && modifies {
		return false
	}

	own, err := a.aclOf(stream)
	if err != nil { // if the list cannot be read, nobody gets the permission
		a.log.LogAttrs(context.Background(), slog.LevelError, "the store could not be read", slog.Any("err", err))
		return false
	}

	list := own[r]
	if list == nil {
		list = a.defaults.Load().Of(stream)[r]
	}
	return u.hasAnyRole(list)
}

// metaRight returns the permission that a user needs on a stream in order to read or write that stream's metadata.
func metaRight(r Right) Right {
	if r == Read {
		return MetaRead
	}
	return MetaWrite
}
