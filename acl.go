package eventstore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/transport"
)

// ACL is an access control list, which names the users and groups that have each permission on a stream. [RoleAll]
// stands for all users. A nil list selects the server's default, and an empty list grants the permission only to
// administrators.
type ACL struct {
	Read, Write, Delete, MetaRead, MetaWrite []string
}

// RoleAll stands for all users in an [ACL], including anonymous ones.
const RoleAll = "$all"

// RoleAdmins is the group of administrators in an [ACL].
const RoleAdmins = "$admins"

// roles lists the users and groups that have one permission. In JSON, one role is a string, and several are an array.
type roles []string

func (r roles) MarshalJSON() ([]byte, error) {
	if len(r) == 1 {
		return json.Marshal(r[0])
	}
	return json.Marshal([]string(r))
}

func (r *roles) UnmarshalJSON(b []byte) error {
	var one string
	if json.Unmarshal(b, &one) == nil && !bytes.Equal(b, []byte("null")) {
		*r = roles{one}
		return nil
	}

	var several []*string
	if err := json.Unmarshal(b, &several); err != nil {
		return err
	}
	if several == nil {
		return errors.New("must be a role or a list of roles, got null")
	}
	*r = make(roles, 0, len(several))
	for _, s := range several {
		if s == nil {
			return errors.New("must contain only roles, got null")
		}
		*r = append(*r, *s)
	}
	return nil
}

func (a *ACL) rights() map[string]*[]string {
	return map[string]*[]string{"$r": &a.Read, "$w": &a.Write, "$d": &a.Delete, "$mr": &a.MetaRead, "$mw": &a.MetaWrite}
}

// MarshalJSON encodes the ACL in the server's format, omitting nil lists.
func (a ACL) MarshalJSON() ([]byte, error) {
	object := make(map[string]roles, 5)
	for key, list := range a.rights() {
		if *list != nil {
			object[key] = *list
		}
	}
	return json.Marshal(object)
}

// UnmarshalJSON parses an ACL, in which each permission has a single role or an array of roles.
func (a *ACL) UnmarshalJSON(b []byte) error {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(b, &object); err != nil {
		return err
	}

	*a = ACL{}
	rights := a.rights()
	for key, raw := range object {
		list, known := rights[key]
		if !known {
			return fmt.Errorf("unknown permission %q", key)
		}
		var r roles
		if err := r.UnmarshalJSON(raw); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		*list = r
	}
	return nil
}

// isNarrowerThan reports whether the ACL withholds a permission that defaults grants. A nil list in defaults stands for
// the role builtIn. Both ACLs may be nil.
func (a *ACL) isNarrowerThan(defaults *ACL, builtIn string) bool {
	if a == nil {
		return false
	}

	byDefault := cmp.Or(defaults, &ACL{}).rights()
	for key, list := range a.rights() {
		if *list == nil || slices.Contains(*list, RoleAll) {
			continue
		}

		granted := *byDefault[key]
		if granted == nil {
			granted = []string{builtIn}
		}
		isKeptOut := func(role string) bool { return role != RoleAdmins && !slices.Contains(*list, role) }
		if slices.ContainsFunc(granted, isKeptOut) {
			return true
		}
	}
	return false
}

// aclEffect says what the ACL of a stream does in comparison with the default ACL.
type aclEffect int

const (
	keepsNobodyOut aclEffect = iota // removing the ACL opens nothing
	protects                        // it keeps out somebody whom the default ACL would let in
	unknownEffect                   // it may protect the stream, or only grant access to it
)

const unknownEffectText = "the stream has an ACL, and this user may not read the default ACL to tell whether removing it opens the stream"

// effectOf returns the effect of the ACL of a stream, which may be nil.
func (c *Client) effectOf(ctx context.Context, stream string, acl *ACL, o callOptions) (aclEffect, error) {
	if !acl.isNarrowerThan(nil, RoleAll) {
		return keepsNobodyOut, nil
	}

	isSystem := strings.HasPrefix(stream, "$")
	settings, err := c.SystemSettings(ctx, o)
	switch {
	case transport.IsDeniedByNode(err): // only administrators may read the settings
		return c.effectWithoutSettings(ctx, isSystem, o)
	case err != nil && !errors.Is(err, ErrMetadata):
		return unknownEffect, err
	}

	isNarrower := acl.isNarrowerThan(settings.UserStreams, RoleAll)
	if isSystem {
		isNarrower = acl.isNarrowerThan(settings.SystemStreams, RoleAdmins)
	}
	if isNarrower {
		return protects, nil
	}
	return keepsNobodyOut, nil
}

// effectWithoutSettings counts an ACL as one that protects if the default ACL lets the user read. To find that out, it
// tries a stream that has no ACL of its own, because it does not exist.
func (c *Client) effectWithoutSettings(ctx context.Context, isSystem bool, o callOptions) (aclEffect, error) {
	missing := uuid.NewString()
	if isSystem {
		missing = "$" + missing
	}

	_, err := c.LastEvent(ctx, missing, o)
	switch {
	case errors.Is(err, ErrStreamNotFound):
		return protects, nil
	case transport.IsDeniedByNode(err):
		return unknownEffect, nil
	}
	return unknownEffect, err
}

// SystemSettings holds the default ACLs for streams that have none of their own. Without settings, everyone has full
// access to user streams, and only administrators have access to system streams, whose names start with $.
type SystemSettings struct {
	UserStreams   *ACL `json:"$userStreamAcl,omitempty"`
	SystemStreams *ACL `json:"$systemStreamAcl,omitempty"`
}

// SystemSettings returns the default ACLs, which are nil if no settings are stored or their stream is deleted. Like
// [Client.Metadata], it parses as leniently as servers do and returns [ErrMetadata] for settings that they ignore.
func (c *Client) SystemSettings(ctx context.Context, opts ...CallOption) (SystemSettings, error) {
	return c.newOperation("read settings", settingsStream, opts).run(ctx, func(o callOptions) (SystemSettings, error) {
		e, err := c.LastEvent(ctx, settingsStream, o, RawLinks())
		switch {
		case errors.Is(err, ErrStreamNotFound), errors.Is(err, ErrEventNotFound), errors.Is(err, ErrStreamDeleted):
			return SystemSettings{}, nil
		case err != nil:
			return SystemSettings{}, err
		}

		var s SystemSettings
		if err := s.readEvent(e.Original()); err != nil {
			return SystemSettings{}, fmt.Errorf("%w: servers ignore the stored settings: %w", ErrMetadata, err)
		}
		return s, nil
	})
}

// SetSystemSettings replaces the default ACLs. Only administrators may call it.
//
// If s has only SystemStreams while the stored UserStreams keep somebody out, it fails with [ErrArgument]. To open the
// user streams on purpose, set UserStreams to an empty ACL.
func (c *Client) SetSystemSettings(ctx context.Context, s SystemSettings, opts ...CallOption) error {
	data, err := json.Marshal(s)
	events := []EventData{{Type: typeSettings, JSON: true, Data: data}}

	op := c.newOperation("set settings", settingsStream, opts, err).writing(payloadSize(events))
	return op.do(ctx, func(o callOptions) error {
		// Wait for all earlier appends, because the new permissions must not apply to them.
		if err := c.transport.WaitForAppends(ctx, ""); err != nil {
			return err
		}
		if err := c.checkSettings(ctx, s, o); err != nil {
			return err
		}

		_, err := c.Append(ctx, settingsStream, Any, events, o)
		return err
	})
}

// checkSettings returns an error if s leaves out UserStreams, and would thereby open the user streams.
func (c *Client) checkSettings(ctx context.Context, s SystemSettings, o callOptions) error {
	if s.UserStreams != nil || s.SystemStreams == nil {
		return nil
	}

	stored, err := c.SystemSettings(ctx, o)
	switch {
	case errors.Is(err, ErrMetadata), transport.IsDeniedByNode(err):
		return nil
	case stored.UserStreams.isNarrowerThan(nil, RoleAll):
		return argument("settings without UserStreams would remove the default ACL of user streams, and " +
			"open them to everyone: change the result of SystemSettings, or set UserStreams to an empty ACL")
	}
	return err
}
