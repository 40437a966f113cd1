package page

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/redact"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
)

// maxReasons limits how many distinct reasons for parking we list in a reply. We keep the most frequent reasons.
const maxReasons = 20

// shownReason is the JSON summary of the messages that a group has parked for the same reason.
type shownReason struct {
	Reason      string    `json:"reason"`
	Count       int64     `json:"count,string"`
	First       int64     `json:"first,string"` // the oldest message's number in the parked stream, or -1
	FirstParked time.Time `json:"firstParked,omitzero"`
	LastParked  time.Time `json:"lastParked,omitzero"`
}

// reasons summarizes a group's parked messages by the reason why they were parked.
func reasons(ctx context.Context, q *request, a *admin.Admin) (any, error) {
	all, err := a.ParkedByReason(ctx, q.form.Get("stream"), q.form.Get("name"))
	shown := []shownReason{}
	for _, r := range all[:min(len(all), maxReasons)] {
		shown = append(shown, shownReason{redact.Shorten(servertext.NackReason(r.Reason)), r.Count, r.Oldest.Number, r.Oldest.Added, r.Newest.Added})
	}
	return map[string]any{"reasons": shown}, err
}

// selection describes the parked messages that a replay or discard applies to. It always starts at the oldest message,
// because a server can remove parked messages only from the front.
type selection struct {
	Count int64 `json:"count,string"`
	Last  int64 `json:"last,string"` // the newest selected message's number in the parked stream
	All   bool  `json:"all"`
}

// selectParked selects a group's parked messages up to the number in the request's "last" parameter. Without that
// parameter, it selects all of them.
func (q *request) selectParked(ctx context.Context) (selection, error) {
	x, err := q.finder().Extent(ctx, admin.ParkedStream(q.form.Get("stream"), q.form.Get("name")))
	if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
		return selection{}, err
	}

	last := x.Last
	if q.form.Has("last") {
		if last, err = strconv.ParseInt(q.form.Get("last"), 10, 64); err != nil || last < 0 {
			return selection{}, fmt.Errorf("last must be the number of a parked message, got %q", q.form.Get("last"))
		}
		last = min(last, x.Last)
	}
	return selection{Count: max(last-x.First+1, 0), Last: last, All: last == x.Last}, nil
}

// parked returns the messages that a replay or discard would affect, so that the UI can ask the user to confirm.
func parked(ctx context.Context, q *request) (any, error) { return q.selectParked(ctx) }

// checkConfirmedCount checks that n, the current number of messages, is still the number that the user saw in the
// confirmation dialog. This keeps us from replaying or discarding messages that the user has not seen.
func (q *request) checkConfirmedCount(n int64, done string) error {
	if confirmed := q.form.Get("count"); strconv.FormatInt(n, 10) != confirmed {
		return fmt.Errorf("nothing was %s because the number of selected messages is now %d instead of %s: "+
			"the parked messages have changed in the meantime, so review them and retry", done, n, confirmed)
	}
	return nil
}

// parkedActions says what the UI may offer to do with parked messages.
type parkedActions struct {
	ReplayAll  bool `json:"replayAll"`
	ReplayUpTo bool `json:"replayUpTo"`
	Discard    bool `json:"discard"`
}

// actions returns what the server can do with parked messages for this user.
func actions(ctx context.Context, q *request, a *admin.Admin) (any, error) {
	info, err := a.Info(ctx)
	if err != nil {
		return nil, err
	}

	// If the server does not name the user's groups, as without authentication, offer everything and let it decide.
	roles := []string{"$admins"}
	if user, err := a.CurrentUser(ctx); err == nil && q.user != "" {
		roles = user.Groups
	}
	isAdmin := slices.Contains(roles, "$admins")
	mayReplay := isAdmin || slices.Contains(roles, "$ops")
	return parkedActions{ReplayAll: mayReplay, ReplayUpTo: mayReplay && info.IsAtLeast(20, 0, 0), Discard: isAdmin}, nil
}

// replay redelivers a group's parked messages. If the request has a "last" parameter, it stops after that message.
func replay(ctx context.Context, q *request, a *admin.Admin) (any, error) {
	stream, name := q.form.Get("stream"), q.form.Get("name")
	var err error
	s := selection{All: true}
	if q.form.Has("last") {
		s, err = q.selectParked(ctx)
	} else {
		s.Count, err = a.ParkedCount(ctx, stream, name)
	}
	if err != nil {
		return nil, err
	}
	if err := q.checkConfirmedCount(s.Count, "replayed"); err != nil {
		return nil, err
	}

	if q.form.Has("last") {
		if err = a.ReplayParkedUpTo(ctx, stream, name, s.Last+1); !errors.Is(err, admin.ErrUnsupported) {
			return struct{}{}, err
		}
	}

	// Servers before 20.6 can only replay everything, which is acceptable only if the user selected everything.
	if !s.All {
		return nil, fmt.Errorf("nothing was replayed because servers before 20.6 can only replay all parked messages, "+
			"and more than %d are parked", s.Count)
	}
	return struct{}{}, a.ReplayParked(ctx, stream, name)
}

// discard deletes a group's parked messages up to the number in the request's "last" parameter. Messages that are
// parked in the meantime are kept.
func discard(ctx context.Context, q *request, a *admin.Admin) (any, error) {
	s, err := q.selectParked(ctx)
	if err != nil {
		return struct{}{}, err
	}
	if err := q.checkConfirmedCount(s.Count, "discarded"); err != nil || s.Count == 0 {
		return struct{}{}, err
	}
	return struct{}{}, a.DiscardParkedUpTo(ctx, q.form.Get("stream"), q.form.Get("name"), s.Last+1)
}
