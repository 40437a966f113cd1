package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Servers tell neither their limits nor the permissions of a user. So the checks in this file send writes with an expected
// version that no stream has. A server checks permissions and sizes first, and then refuses the version.
const wrongVersion = math.MaxInt32 - 1

// check finds what the server would refuse later, and what it would expose.
func (t *serverSink) check(ctx context.Context, p *plan) error {
	if t.Client.Transport().ReadOnly() {
		p.refuse(fmt.Errorf("%w; remove readOnly from the target's connection string", eventstore.ErrReadOnly))
		return nil
	}
	t.checkProjections(ctx, p, p.DryRun)
	for _, check := range []func(context.Context, *plan) error{t.checkPermissions, t.checkSizes, t.checkProtections, t.checkAccess, t.checkGroups, t.checkPipeline} {
		if err := check(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// probe returns the reason why the server would refuse an event of a size, or nil.
func (t *serverSink) probe(ctx context.Context, stream string, of size) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	e := eventstore.EventData{Type: strings.Repeat("x", max(int(of.eventType), 1)), Data: make([]byte, of.data), Metadata: make([]byte, of.metadata)}
	_, err := t.Client.AppendOne(ctx, stream, wrongVersion, e, t.calls())
	return unlessConflict(err)
}

func unlessConflict(err error) error {
	if engine.IsConflict(err) || errors.Is(err, eventstore.ErrStreamDeleted) {
		return nil
	}
	return err
}

// checkPermissions finds the streams that a user who is not an administrator cannot copy.
func (t *serverSink) checkPermissions(ctx context.Context, p *plan) error {
	if t.admin || p.InUse { // with InUse, such a stream fails on its own
		return nil
	}
	return each(ctx, p.round, func(ctx context.Context, s *stream) (err error) {
		if s.failed() {
			return nil
		}
		metadata := p.metadataFor(s, &s.to)
		changes := !s.from.hard && !streammeta.Same(metadata, s.to.metadata)
		if fillers, events := s.missing(); fillers+events > 0 {
			err = t.probe(ctx, s.name, size{})
		}
		if err == nil && (changes || s.from.soft && s.deletes) {
			err = t.probe(ctx, streammeta.Prefix+s.name, size{})
		}
		if err == nil && s.deletes {
			limited, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			_, err = t.Client.Delete(limited, s.name, wrongVersion, t.calls())
		}
		if err = unlessConflict(err); errors.Is(err, eventstore.ErrAccessDenied) {
			s.fail("%w; connect to the target as an admin", err)
			return nil
		}
		if acl := rulesOf(metadata).ACL; changes && excludesSomebody(&acl) {
			s.fail("its ACL is written first and may lock this user out; connect to the target as an admin")
		}
		return err
	})
}

func excludesSomebody(acl *access.List) bool {
	return slices.ContainsFunc(acl[:], func(roles []string) bool { return roles != nil && !slices.Contains(roles, eventstore.RoleAll) })
}

// measures are what servers count against their limit for an append: the data alone, or the whole event.
var measures = [2]func(size) int{func(s size) int { return int(s.data) }, size.total}

// leastAppendSize is the smallest limit for an append that a run looks for.
const leastAppendSize = 2000

// checkSizes lowers the size of appends to what the server accepts, and finds the streams with an event that is too large.
func (t *serverSink) checkSizes(ctx context.Context, p *plan) error {
	lacking := slices.DeleteFunc(slices.Clone(p.round), func(s *stream) bool {
		fillers, events := s.missing()
		return s.err != nil || fillers+events == 0
	})
	if len(lacking) == 0 {
		return nil
	}
	tooLarge := func(s *stream, of size) bool { return errors.Is(t.probe(ctx, s.name, of), eventstore.ErrTooLarge) }
	if !t.sized && t.Client.Transport().Protocol().LimitsAppends { // over TCP, only the size of a frame is limited
		for t.sized = true; t.appendSize > leastAppendSize && tooLarge(lacking[0], size{data: int32(t.appendSize)}); { // #nosec G115 -- at most maxAppendSize
			t.appendSize /= 2
		}
	}
	large := slices.DeleteFunc(lacking, func(s *stream) bool { return s.largest[1].total() <= t.appendSize })
	if len(large) == 0 {
		return nil
	}
	for _, s := range large { // the largest event may be one that is not copied
		s.largest = [2]size{}
	}
	err := p.From.events(ctx, p, func(s *stream, e *eventstore.Event) error {
		if e != nil && s.compares(e.Number) && e.Number > s.to.last {
			s.measure(e)
		}
		return nil
	})
	for i, measure := range measures {
		slices.SortFunc(large, func(a, b *stream) int { return cmp.Compare(measure(a.largest[i]), measure(b.largest[i])) })
		fit := sort.Search(len(large), func(j int) bool { return tooLarge(large[j], large[j].largest[i]) })
		for _, s := range large[fit:] {
			if s.err == nil && tooLarge(s, s.largest[i]) { // the server may count in the other way
				s.fail("%w: the target rejects one of its events, which has %d bytes; raise MaxAppendSize on the target, or write over TCP",
					eventstore.ErrTooLarge, s.largest[i].bytes())
			}
		}
	}
	return err
}
