package verify

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const policySettings = "$authorization-policy-settings"

// permissions holds the server-wide settings that decide who may read $all and the streams without their own ACL.
type permissions struct {
	defaults *access.Settings
	ofAll    access.List
	policies []byte
}

func (d *side) readPermissions(ctx context.Context) (p permissions, err error) {
	data := map[string]*[]byte{access.SettingsStream: new([]byte), policySettings: &p.policies, streammeta.Prefix + eventstore.AllStreams: nil}
	err = parallel.Each(ctx, maxSmallReads, slices.Collect(maps.Keys(data)), func(ctx context.Context, name string) error {
		switch e, _, err := d.readLast(ctx, name); {
		case e == nil:
			return err
		case data[name] == nil:
			p.ofAll = metadataOf(e.Event).rules().ACL
		default:
			*data[name] = e.Event.Data
		}
		return nil
	})
	p.defaults = access.ParseSettings(*data[access.SettingsStream])
	return p, err
}

// readers returns the roles that have a permission on a stream. It uses the stream's own ACL if that sets the
// permission, and otherwise the server's default ACL.
func (p *permissions) readers(stream string, own *access.List, right access.Right) []string {
	if own[right] != nil {
		return own[right]
	}
	return p.defaults.Of(stream)[right]
}

// newReader returns a role that would gain read access if the ACL from were replaced by the ACL to, or "" if none.
func newReader(from, to []string) string {
	i := slices.IndexFunc(to, func(role string) bool { return role != eventstore.RoleAdmins && !slices.Contains(from, role) })
	if i < 0 || slices.Contains(from, eventstore.RoleAll) {
		return ""
	}
	return to[i]
}

// compareDefaults reports a problem if the target's default ACLs or authorization policies could let users read more
// than they can in the source.
func (v *Verifier) compareDefaults(ctx context.Context, r *Report) error {
	if v.AcceptAccess {
		return nil
	}

	var both [2]permissions
	err := parallel.Each(ctx, 2, []*side{v.from, v.to}, func(ctx context.Context, d *side) (err error) {
		both[d.index], err = d.readPermissions(ctx)
		return err
	})
	if err != nil {
		return v.addDeniedNote(err, "the default ACLs were not verified")
	}

	const advice = "; fix this, or pass --accept access"
	from, to := &both[source], &both[target]
	if role := newReader(from.readers(eventstore.AllStreams, &from.ofAll, access.Read), to.readers(eventstore.AllStreams, &to.ofAll, access.Read)); role != "" {
		v.add(r, eventstore.AllStreams, differs("role %q can read it on the target but not in the source"+advice, role))
	}
	if len(from.policies) > 0 && !streammeta.Same(from.policies, to.policies) {
		v.add(r, policySettings, differs("the source has authorization policies that are missing or different on the target"+advice))
	}

	for _, s := range v.streams {
		for _, right := range []access.Right{access.Read, access.MetaRead} {
			role := newReader(from.defaults.Of(s.name)[right], to.defaults.Of(s.name)[right])
			if t := &s.in[source]; role != "" && s.inSource && t.metadata.rules().ACL[right] == nil && !t.hard {
				v.add(r, access.SettingsStream, differs("role %q can read %q or its metadata on the target but not in the source"+advice, role, s.name))
				return nil
			}
		}
	}
	return nil
}

// addDeniedNote turns an "access denied" error into a note in the report. It returns any other error unchanged.
func (v *Verifier) addDeniedNote(err error, what string) error {
	p, other := rejectionProblem(err)
	if other != nil || p.kind != isUnreadable {
		return err
	}
	v.notes.Add(what+", because "+p.text, "")
	return nil
}

// projectionDefaults is the default metadata that a system projection writes when it creates a stream.
var projectionDefaults = &metadata{data: []byte(`{"$acl":{"$r":"$all","$mr":"$all"}}`), obeyed: true}

func (d *side) recordProjected(name string, m *metadata) {
	if differentKey(projectionDefaults, m) == "" {
		delete(d.projected, name)
	} else {
		d.projected[strings.Clone(name)] = m
	}
}

// compareProjected checks that the target server has the metadata, such as ACLs, that users set on projection streams.
// It ignores $tb ("truncate before"). That is an event number, and each server numbers these streams differently.
func (v *Verifier) compareProjected(ctx context.Context, r *Report) error {
	for _, name := range slices.Sorted(maps.Keys(v.to.projected)) {
		if v.from.projected[name] == nil {
			v.notes.Add("these projection streams have custom metadata only on the target", quote(name))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(v.from.projected)) {
		want, got := v.from.projected[name], v.to.projected[name]
		if v.to.logDenied {
			var err error
			got, err = v.to.readMetadata(ctx, name)
			if err != nil {
				p, err := rejectionProblem(err)
				v.add(r, "stream "+quote(name), p)
				if err != nil {
					return err
				}
				continue
			}
		}

		if key := differentKey(want, got); key != "" {
			v.add(r, "stream "+quote(name), differs("its metadata differs in %s", key))
		}
	}
	return nil
}
