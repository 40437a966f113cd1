package streamcopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/access"
)

// ErrMoreReadable means that users could read something in the copy that they cannot read in the source.
var ErrMoreReadable = errors.New("the copy would expose protected data")

// readers returns the roles that hold the given permission on a stream. The stream's own ACL overrides the defaults.
func readers(defaults *access.Settings, stream string, own *access.List, right access.Right) []string {
	if own[right] != nil {
		return own[right]
	}
	return defaults.Of(stream)[right]
}

// gainedRole compares two lists of permitted roles, and returns a role that only the second list lets in, or "".
func gainedRole(before, after []string) string {
	for _, role := range after {
		if role != eventstore.RoleAdmins && !slices.Contains(before, eventstore.RoleAll) && !slices.Contains(before, role) {
			return role
		}
	}
	return ""
}

func (o Others) defaults() *access.Settings {
	return access.ParseSettings([]byte(o[access.SettingsStream].Data))
}

// readTarget loads the target server's access settings, which determine who will be able to see the copied events.
func (t *ServerSink) readTarget(ctx context.Context, p *Plan) error {
	names := []string{access.SettingsStream, "$$" + eventstore.AllStreams, policySettings, "$policies"}
	names = append(names, systemProjections...)
	last := make([]eventstore.ResolvedEvent, len(names))
	err := EachIndex(ctx, len(names), func(ctx context.Context, i int) (err error) {
		last[i], err = t.Last(ctx, names[i])
		return err
	})

	p.target = make(Others)
	for i := range last {
		if last[i].Event != nil {
			p.target.add(last[i].Event)
		}
	}

	t.cannotReadDefaults = errors.Is(err, eventstore.ErrAccessDenied)
	// We have just read system streams. If the ACL allows only admins to do that, we must be logged in as an admin.
	t.IsAdmin = err == nil && gainedRole(nil, p.target.defaults().Of(access.SettingsStream)[access.Read]) == ""
	if t.cannotReadDefaults {
		return nil
	}
	return err
}

// checkAccess stops the copy if the target server would let a user read data that the source server hides from that
// user. With Options.AcceptAccess, it only warns.
func (t *ServerSink) checkAccess(ctx context.Context, p *Plan) error {
	streams := p.Round
	if rules := fmt.Sprint(p.Others[access.SettingsStream], p.target); rules != t.checkedRules {
		t.checkedRules = rules
		streams = p.streams
	}

	reasons, protected := p.OpenedByDefaults(streams)
	if t.cannotReadDefaults && reasons != nil {
		reasons = []string{"the source has default ACLs, and this user is not allowed to read those of the target; connect as an admin"}
	}
	if policies := p.Others[policySettings]; policies.Data != "" && !p.target.has(policies) {
		reasons = append(reasons, "the source has authorization policies that are missing or different on the target; "+
			"set them there first")
	}

	t.protected = cmp.Or(t.protected, protected)
	if t.protected != "" && len(streams) > 0 {
		found, err := t.openedByServer(ctx, p, t.protected)
		if err != nil {
			return err
		}
		reasons = append(reasons, found...)
	}

	for _, o := range p.protections() {
		if p.CategoriesDiffer() && strings.HasPrefix(o.Stream, scope.CategoryPrefix) {
			reasons = append(reasons, fmt.Sprintf("%s has its own ACL, but $by_category has a different rule on the target; "+
				"change the rule first", o.Stream))
			break
		}
	}

	for _, reason := range reasons {
		if p.AcceptAccess {
			p.NoteText(fmt.Sprintf("%v: %s", ErrMoreReadable, reason))
		} else {
			p.reject(fmt.Errorf("%w: %s", ErrMoreReadable, reason))
		}
	}
	return nil
}

// OpenedByDefaults compares who may read $all and some streams under the default access lists of both sides. It also
// returns one of the streams that not everybody may read.
func (p *Plan) OpenedByDefaults(streams []*Stream) (reasons []string, protected string) {
	from, to := p.Others.defaults(), p.target.defaults()
	ofAll := func(o Others, defaults *access.Settings) []string {
		own := RulesOf([]byte(o[eventstore.AllStreams].Metadata)).ACL
		return readers(defaults, eventstore.AllStreams, &own, access.Read)
	}
	if role := gainedRole(ofAll(p.Others, from), ofAll(p.target, to)); role != "" && p.OthersKnown {
		reasons = append(reasons, fmt.Sprintf("role %q can read $all, and therefore every event, on the target but not in the source; "+
			"remove that permission", role))
	}

	for _, s := range streams {
		if s.Err != nil || s.From.Hard {
			continue
		}
		own := RulesOf(s.From.Metadata).ACL
		if !slices.Contains(readers(from, s.Name, &own, access.Read), eventstore.RoleAll) {
			protected = s.Name
		}
		for _, right := range []access.Right{access.Read, access.MetaRead} {
			if role := gainedRole(readers(from, s.Name, &own, right), readers(to, s.Name, &own, right)); role != "" {
				return append(reasons, fmt.Sprintf("the target's default ACLs let role %q read %q or its metadata, but the source's do not; "+
					"append the last event of $settings to the target first", role, s.Name)), s.Name
			}
		}
	}
	return reasons, protected
}

// checksLinks reports whether the server checks the ACL of an event that is read through a link. Servers from 20.6 on
// do not.
func (s Server) checksLinks(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	since20, err := private.Session(s.Client).KnowsFilters(ctx)
	return !since20, err
}

// openedByLinks lists the ways in which users of the target server could bypass ACLs by following links. A link is an
// event that points to another event. Some servers return that other event without checking its ACL.
func (t *ServerSink) openedByLinks(ctx context.Context, p *Plan, protected string) (reasons []string, err error) {
	checks, err := t.checksLinks(ctx)
	if checks || err != nil {
		return nil, err
	}

	var running, added []string
	for _, definition := range linkingProjections {
		name := strings.TrimPrefix(definition, scope.ProjectionPrefix)
		state := t.RunsProjection(ctx, p, definition)
		if state == Running {
			running = append(running, name)
			if p.OthersKnown && !p.Others.projection(definition).Enabled {
				added = append(added, name)
			}
		}
	}

	const unchecked = "unlike the source, the target does not check the ACL of an event that is read through a link"
	switch {
	case p.ChecksLinks && len(running) > 0:
		reasons = append(reasons, fmt.Sprintf("%s, so everyone could read %q through the streams of %s; disable these projections, "+
			"or protect their streams with eventstore streams acl after the copy", unchecked, protected, strings.Join(running, ", ")))
	case len(added) > 0:
		reasons = append(reasons, fmt.Sprintf("only the target runs %s, whose links would let everyone read %q; "+
			"disable these projections on the target",
			strings.Join(added, ", "), protected))
	}

	defaults := p.Others.defaults()
	for _, s := range p.linked {
		own, other := RulesOf(s.From.Metadata).ACL, RulesOf(s.linkedBy.From.Metadata).ACL
		if p.ChecksLinks &&
			gainedRole(readers(defaults, s.Name, &own, access.Read), readers(defaults, s.linkedBy.Name, &other, access.Read)) != "" {
			return append(reasons, fmt.Sprintf("%s, so readers of %q could read %q; "+
				"protect the first of these streams in the source", unchecked, s.linkedBy.Name, s.Name)), nil
		}
	}
	return reasons, nil
}

// openedByServer lists the ways in which the target server would let users bypass the ACL of the given stream.
func (t *ServerSink) openedByServer(ctx context.Context, p *Plan, protected string) (reasons []string, err error) {
	reasons, err = t.openedByLinks(ctx, p, protected)
	if err != nil {
		return nil, err
	}

	if t.checkedLogins {
		return reasons, nil
	}
	t.checkedLogins = true
	open, err := t.acceptsAnybody(ctx)
	source, isServer := p.From.(interface {
		acceptsAnybody(context.Context) (bool, error)
	})
	if open && isServer {
		var before bool
		before, err = source.acceptsAnybody(ctx)
		open = !before
	}
	if open {
		reasons = append(reasons, fmt.Sprintf("the target runs without authentication, so everyone could read %q; "+
			"enable authentication on the target", protected))
	}
	return reasons, err
}

// acceptsAnybody reports whether the server runs without authentication. It reads with a login that does not exist.
func (s Server) acceptsAnybody(ctx context.Context) (bool, error) {
	s.Calls = eventstore.As("eventstore-copy-"+uuid.NewString(), "probe")
	_, err := s.Last(ctx, access.SettingsStream)
	if errors.Is(err, eventstore.ErrNotAuthenticated) || errors.Is(err, eventstore.ErrAccessDenied) {
		return false, nil
	}
	return err == nil, err
}
