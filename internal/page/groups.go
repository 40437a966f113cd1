package page

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// maxCounted is for how many groups of the list the parked messages are counted. Each count takes two requests.
const maxCounted = 25

// shownGroup is a group for the browser.
type shownGroup struct {
	Stream       string `json:"stream"`
	Name         string `json:"name"`
	Status       string `json:"status"`
	Lag          int64  `json:"lag,string"`
	Processed    int64  `json:"processed,string"` // the browser computes the rate from it
	Consumers    int    `json:"consumers"`
	Parked       string `json:"parked"` // empty if the number is not known
	ParkedStream string `json:"parkedStream"`
}

// showGroup leaves Parked empty.
func showGroup(g *admin.Group) shownGroup {
	return shownGroup{
		Stream: g.Stream, Name: g.Name, Status: g.Status, Lag: g.Lag(), Processed: g.Processed, Consumers: g.Connections,
		ParkedStream: admin.ParkedStream(g.Stream, g.Name),
	}
}

// countParked sets Parked. It is no error if the user may see the group but not its parked messages.
func (g *shownGroup) countParked(ctx context.Context, a *admin.Admin) error {
	n, err := a.ParkedCount(ctx, g.Stream, g.Name)
	if err == nil {
		g.Parked = strconv.FormatInt(n, 10)
	} else if errors.Is(err, eventstore.ErrAccessDenied) {
		return nil
	}
	return err
}

func (h *handler) groups(ctx context.Context, q *request) (any, error) {
	a, err := h.cfg.Admin(ctx, q.user, q.password)
	if err != nil {
		return nil, err
	}
	all, err := a.Groups(ctx)
	slices.SortFunc(all, func(a, b admin.Group) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Name, b.Name))
	})
	shown := make([]shownGroup, len(all))
	for i := range all {
		if shown[i] = showGroup(&all[i]); i < maxCounted {
			_ = shown[i].countParked(ctx, a) // the view of the group reports the error
		}
	}
	return map[string]any{"groups": shown}, err
}

func (h *handler) group(ctx context.Context, q *request) (any, error) {
	a, err := h.cfg.Admin(ctx, q.user, q.password)
	if err != nil {
		return nil, err
	}
	g, err := a.Group(ctx, q.form.Get("stream"), q.form.Get("name"))
	if err != nil {
		return nil, err
	}
	shown := showGroup(&g)
	err = shown.countParked(ctx, a)
	return shown, err
}

// replay replays the parked messages of a group, if there are still as many as the user has agreed to.
func (h *handler) replay(ctx context.Context, q *request) (any, error) {
	a, err := h.cfg.Admin(ctx, q.user, q.password)
	if err != nil {
		return nil, err
	}
	stream, name := q.form.Get("stream"), q.form.Get("name")
	n, err := a.ParkedCount(ctx, stream, name)
	if err != nil {
		return nil, err
	}
	if agreed := q.form.Get("count"); strconv.FormatInt(n, 10) != agreed {
		return nil, fmt.Errorf("nothing was replayed, because the number of parked messages is now %d and not %s: replay again", n, agreed)
	}
	return struct{}{}, a.ReplayParked(ctx, stream, name)
}
