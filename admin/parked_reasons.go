package admin

import (
	"context"
	"slices"
)

// ParkedReason has the parked messages of a group that have the same reason.
type ParkedReason struct {
	Reason         string
	Count          int64
	Oldest, Newest ParkedMessage
}

// ParkedByReason groups the parked messages by their reason, the most frequent first. If the counts add up to less than
// ParkedCount, it has read only a part of them.
func (a *Admin) ParkedByReason(ctx context.Context, stream, name string) ([]ParkedReason, error) {
	parked, err := a.Parked(ctx, stream, name, maxParked)
	var found []ParkedReason
	for _, m := range parked {
		i := slices.IndexFunc(found, func(r ParkedReason) bool { return r.Reason == m.Reason })
		if i < 0 {
			i, found = len(found), append(found, ParkedReason{Reason: m.Reason, Newest: m})
		}
		found[i].Count++
		found[i].Oldest = m
	}
	slices.SortStableFunc(found, func(a, b ParkedReason) int { return int(b.Count - a.Count) })
	return found, err
}

// DiscardParkedUpTo removes the parked messages whose ParkedMessage.Number is less than stopAt, without delivering them.
func (a *Admin) DiscardParkedUpTo(ctx context.Context, stream, name string, stopAt int64) error {
	if a.reads == nil {
		return a.failed("discard parked messages of group "+name, stream, ErrUnsupported)
	}
	return a.reads.TruncateBefore(ctx, ParkedStream(stream, name), stopAt, a.readOpts...)
}
