package streamcopy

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

// wrongVersion is an expected version that no stream has, so a write with it stores nothing. We use it to probe for
// size limits and permissions, which a server does not report but checks before the version.
const wrongVersion = math.MaxInt32 - 1

// Check finds what the server would reject later, and what it would expose.
func (t *ServerSink) Check(ctx context.Context, p *Plan) error {
	if t.Client.Transport().ReadOnly() {
		p.reject(fmt.Errorf("%w; remove readOnly from the target's connection string", eventstore.ErrReadOnly))
		return nil
	}

	t.checkProjections(ctx, p, p.DryRun)
	checks := []func(context.Context, *Plan) error{
		t.checkPermissions, t.checkSizes, t.checkProtections, t.checkAccess, t.checkPipeline,
	}
	for _, check := range checks {
		if err := check(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// Probe returns the reason why the server would reject an event of the given size, or nil.
func (t *ServerSink) Probe(ctx context.Context, stream string, of Size) error {
	e := eventstore.EventData{
		Type:     strings.Repeat("x", max(int(of.eventType), 1)),
		Data:     make([]byte, of.data),
		Metadata: make([]byte, of.metadata),
	}
	_, err := t.AppendOne(ctx, stream, wrongVersion, e)
	return unlessConflict(err)
}

func unlessConflict(err error) error {
	if engine.IsConflict(err) || errors.Is(err, eventstore.ErrStreamDeleted) {
		return nil
	}
	return err
}

// checkPermissions finds the streams that a user who is not an administrator cannot copy.
func (t *ServerSink) checkPermissions(ctx context.Context, p *Plan) error {
	// Normally one denied write aborts the whole copy, so we test permissions up front. A copy into a database that is
	// already in use just reports the denied stream and carries on, so it needs no test.
	if t.IsAdmin || p.InUse {
		return nil
	}
	return each(ctx, p.Round, func(ctx context.Context, s *Stream) (err error) {
		if s.failed() {
			return nil
		}

		metadata := p.MetadataFor(s, &s.To)
		changes := !s.From.Hard && !streammeta.Same(metadata, s.To.Metadata)
		if fillers, events := s.missing(); fillers+events > 0 {
			err = t.Probe(ctx, s.Name, Size{})
		}
		if err == nil && (changes || s.From.Soft && s.deletes) {
			err = t.Probe(ctx, streammeta.Prefix+s.Name, Size{})
		}
		if err == nil && s.deletes {
			limited, cancel := context.WithTimeout(ctx, CallTimeout)
			defer cancel()
			_, err = t.Client.Delete(limited, s.Name, wrongVersion, t.CallOptions())
		}

		err = unlessConflict(err)
		if errors.Is(err, eventstore.ErrAccessDenied) {
			s.fail("%w; connect to the target as an admin", err)
			return nil
		}
		if acl := RulesOf(metadata).ACL; changes && excludesSomebody(&acl) {
			s.fail("its ACL is written first and may lock this user out; connect to the target as an admin")
		}
		return err
	})
}

func excludesSomebody(acl *access.List) bool {
	return slices.ContainsFunc(acl[:], func(roles []string) bool { return roles != nil && !slices.Contains(roles, eventstore.RoleAll) })
}

// sizeMetrics lists the two ways in which servers measure an event against their size limit: data alone, or everything.
var sizeMetrics = [2]func(Size) int{func(s Size) int { return int(s.data) }, Size.total}

// minAppendSize is the size in bytes at which the search for the server's append limit stops halving.
const minAppendSize = 2000

// checkSizes lowers the batch size to what the server accepts, and fails the streams with an event that is too large.
func (t *ServerSink) checkSizes(ctx context.Context, p *Plan) error {
	lacking := slices.DeleteFunc(slices.Clone(p.Round), func(s *Stream) bool {
		fillers, events := s.missing()
		return s.Err != nil || fillers+events == 0
	})
	if len(lacking) == 0 {
		return nil
	}

	// A probe that fails for another reason counts as fitting, and the write reports a problem that lasts. A large
	// probe can time out on a slow network that carries the real appends, so its error must not stop the run.
	tooLarge := func(s *Stream, of Size) bool { return errors.Is(t.Probe(ctx, s.Name, of), eventstore.ErrTooLarge) }
	if !t.sized && t.Client.Transport().Protocol().LimitsAppends { // over TCP, only the size of a frame is limited
		t.sized = true
		// #nosec G115 -- at most maxAppendSize
		for t.appendSize > minAppendSize && tooLarge(lacking[0], Size{data: int32(t.appendSize)}) {
			t.appendSize /= 2
		}
	}

	large := slices.DeleteFunc(lacking, func(s *Stream) bool { return s.largest[1].total() <= t.appendSize })
	if len(large) == 0 {
		return nil
	}

	// Measure again, because the largest event may not be among the events to copy.
	for _, s := range large {
		s.largest = [2]Size{}
	}
	err := p.From.Events(ctx, p, func(s *Stream, e *eventstore.Event) error {
		if e != nil && s.compares(e.Number) && e.Number > s.To.Last {
			s.measure(e)
		}
		return nil
	})

	for i, measure := range sizeMetrics {
		slices.SortFunc(large, func(a, b *Stream) int { return cmp.Compare(measure(a.largest[i]), measure(b.largest[i])) })
		fit := sort.Search(len(large), func(j int) bool { return tooLarge(large[j], large[j].largest[i]) })
		for _, s := range large[fit:] {
			if s.Err == nil && tooLarge(s, s.largest[i]) { // confirm it, as the server may measure differently
				s.fail("%w: the target rejects one of its events, which has %d bytes; "+
					"raise MaxAppendSize on the target, or write over TCP",
					eventstore.ErrTooLarge, s.largest[i].bytes())
			}
		}
	}
	return err
}
