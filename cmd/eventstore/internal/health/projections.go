package health

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/redact"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// beforeTheLog is the position that the server reports for a projection of $all that has not handled any event yet.
const beforeTheLog = "C:0/P:-1"

const noPosition = "Projections of engine 2 report no position, so check yourself whether its results are current."

// listProjections returns the server's projections. It omits transient queries, because they belong to one user and
// finish by themselves.
func (k *check) listProjections(ctx context.Context, a *admin.Admin) (_ []admin.Projection, ok bool) {
	list, err := a.Projections(ctx)
	if err != nil && !errors.Is(err, admin.ErrNotFound) { // "not found" means that projections are disabled
		k.markUnchecked("Projections", err)
		return nil, false
	}
	return slices.DeleteFunc(list, func(p admin.Projection) bool { return p.Mode == "Transient" }), true
}

// checkSources flags consumers that wait on the stream of a system projection that has never run. For example,
// $ce-order stays empty until the server's category projection has run, so a lag of 0 there only looks healthy. Call it
// after all other checks.
func (k *check) checkSources() {
	inUse := map[string]bool{}
	for i := range k.report.Items {
		if item := &k.report.Items[i]; item.Kind == Projection && item.Verdict != Disabled {
			inUse[item.Name] = true
		}
	}

	for i := range k.report.Items {
		item := &k.report.Items[i]
		if p := index.ProjectionOf(item.Stream); p != "" && !inUse[p] && !item.Problem {
			item.setNoProjection(p)
		}
	}
}

func (i *Item) setNoProjection(name string) {
	i.set(NoProjection, true, "Its stream receives no events because the %s projection is not running; start the server with system projections and enable it.", name)
}

// isUnused reports whether p is a system projection that has never run.
func isUnused(p *admin.Projection) bool {
	isAtStart := p.Position == "" || p.Position == beforeTheLog
	return p.Status == "Stopped" && strings.HasPrefix(p.Name, "$") && isAtStart
}

func (k *check) checkProjections(ctx context.Context, a *admin.Admin, list []admin.Projection) {
	each(list, func(p *admin.Projection) { k.add(k.checkProjection(ctx, a, p)) })
}

func (k *check) checkProjection(ctx context.Context, a *admin.Admin, p *admin.Projection) Item {
	isStopped := strings.HasPrefix(p.Status, "Stopped") || strings.HasPrefix(p.Status, "Aborted")
	isFaulted := strings.Contains(p.Status, "Faulted")
	switch {
	case strings.HasPrefix(p.Status, "Completed"):
		return Item{Kind: Projection, Name: p.Name, Verdict: OK, Detail: "It has completed."}
	case isUnused(p):
		return Item{Kind: Projection, Name: p.Name, Verdict: Disabled, Detail: "This system projection is not in use."}
	case p.Position == "" && p.Status == "Running":
		return Item{Kind: Projection, Name: p.Name, Verdict: OK, Detail: "It is running. " + noPosition}
	case p.Position == "" && isStopped && !isFaulted:
		return Item{Kind: Projection, Name: p.Name, Verdict: Stopped, Detail: "It is not running. " + noPosition}
	}

	var s sample
	k.withSlot(func() { s = k.projectionSample(ctx, p) })
	switch {
	case isFaulted:
		reason, _, _ := strings.Cut(strings.TrimSpace(p.StateReason), "\n")
		s.set(Faulted, true, "It failed with %q; fix the cause, then run \"eventstore projections enable\".", redact.Shorten(strings.TrimSpace(reason)))
	case isStopped && s.mayHaveBacklog():
		s.set(Stopped, true, "Its results are becoming stale; start it with \"eventstore projections enable\".")
	case isStopped:
		s.set(Stopped, false, "It is not running, but no events are waiting yet.")
	default:
		pace := k.watch(ctx, &s, func() bool {
			now, err := a.Projection(ctx, p.Name)
			if err != nil {
				k.addUnknown("The progress", &s.Item, err)
				return false
			}
			s = k.projectionSample(ctx, &now)
			return true
		})
		s.setPace(pace, fmt.Sprintf("Its status is %s, but it is not processing events; check the server's log, then disable and re-enable it.", p.Status))
	}
	return s.Item
}

// projectionSample measures a projection's lag and progress. The lag is nil if it cannot be determined.
func (k *check) projectionSample(ctx context.Context, p *admin.Projection) sample {
	s := sample{Item: Item{Kind: Projection, Name: p.Name}, counters: map[string]int64{"events": p.Events}}
	sources, err := sourcesOf(p.Position)
	if len(sources) == 1 {
		s.Stream = sources[0].Stream
	}

	// Except on $all, trust a projection that says that it is 100% done. Its position does not move past events that it
	// ignores, so counting from there would show a false lag. On $all we can count correctly, because the server tells
	// us which event types the projection handles.
	isDone := p.Running() && p.Progress >= 100 && p.Buffered == 0
	if s.Stream != eventstore.AllStreams {
		s.counters["permille"] = int64(p.Progress * 10)
		if isDone {
			s.Lag = new(int64)
			return s
		}
	}

	for _, q := range sources {
		var b backlog.Backlog
		if b, err = k.count(ctx, q); err != nil {
			break
		}
		s.addBacklog(&b)
	}
	if err != nil {
		s.Item = Item{Kind: Projection, Name: p.Name, Stream: s.Stream}
		k.addUnknown("The lag", &s.Item, err)
	}

	if isDone && s.OldestWaiting.IsZero() {
		s.progressed = time.Now()
	}
	return s
}

// sourcesOf parses the position of a projection into queries for its unprocessed events. A position has these forms:
//
//	C:12/P:12                      all streams
//	C:12/P:12; opened: 3; paid: 7; all streams, but only these types
//	$ce-account: 3                 one stream or category
//	a: 3; b: -1;                   several streams
func sourcesOf(position string) ([]backlog.Query, error) {
	unknown := fmt.Errorf("cannot parse the position %.100q", position)
	parts := strings.Split(strings.TrimSuffix(position, "; "), "; ")
	from, isAll := positionOf(parts[0])
	if isAll {
		parts = parts[1:]
	}

	var sources []backlog.Query
	var names []string
	for _, part := range parts {
		i := strings.LastIndex(part, ": ")
		// "Phase: " or "(" means that the projection is past the stage of reading events, so there is no lag to count.
		if i <= 0 || strings.HasPrefix(part, "Phase: ") || strings.HasPrefix(part, "(") {
			return nil, unknown
		}
		number, err := strconv.ParseInt(part[i+2:], 10, 64)
		if err != nil {
			return nil, unknown
		}
		names = append(names, part[:i])
		sources = append(sources, backlog.Query{Stream: part[:i], From: eventstore.At(max(number+1, 0))})
	}
	if !isAll {
		return sources, nil
	}

	q := backlog.Query{Stream: eventstore.AllStreams, From: from, Where: eventstore.ExcludeSystemEvents()}
	if len(names) > 0 {
		q.Where = eventstore.EventTypePrefix(names...)
	}
	// Do not count events with invalid JSON as lag. From version 20.6 on, projections skip them.
	q.Keep = func(e *eventstore.Event) bool {
		hasHandler := len(names) == 0 || slices.Contains(names, e.Type)
		if index.IsLeftOut(e.Stream, e.Type) || !hasHandler {
			return false
		}
		return !e.JSON || json.Valid(e.Data)
	}
	return []backlog.Query{q}, nil
}

// positionOf parses a log position such as "C:12/P:12", and returns the checkpoint just after it.
func positionOf(text string) (from eventstore.Checkpoint, ok bool) {
	if text == beforeTheLog {
		return eventstore.Start, true
	}
	ok = strings.HasPrefix(text, "C:") && from.UnmarshalText([]byte("after "+text)) == nil
	return from, ok
}
