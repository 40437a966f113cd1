package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
)

// To detect repeats, a transaction with a request ID also stores a receipt: the first event of a stream that is named
// after the ID. A repeat then gets a conflict on that stream, and the first call needs no extra read. Storing the ID in
// the events' metadata would not be enough, because a repeat may return before it reads a stream that got events.
const (
	receiptPrefix = "eventsrc_transaction-"
	receiptType   = "$eventsrcTransaction" // readers skip event types that start with $
)

// receipt records what a transaction has stored, so that a repeat of the request can return the same result.
type receipt struct {
	Stored  []Stored `json:"stored"`
	Checked []string `json:"checked,omitempty"` // the streams that were used but got no events
	Created []string `json:"created,omitempty"` // the streams' categories, if all streams were new
}

// errHasReceipt means that the append failed because the request's receipt stream exists. Users see it only if the
// receipt then cannot be found, which explains the text.
var errHasReceipt = errors.New("the request's receipt was deleted")

// receiptPart builds the extra write that records the transaction's result under its request ID.
func (tx *Transaction) receiptPart() *part {
	r := receipt{Created: tx.newCategories()}
	for _, p := range tx.parts {
		if len(p.events) == 0 {
			r.Checked = append(r.Checked, p.stream)
		} else {
			r.Stored = append(r.Stored, Stored{p.stream, p.base.Last + int64(len(p.events))})
		}
	}

	return &part{
		stream:  receiptPrefix + tx.id,
		streams: NewStreams(tx.storage),
		base:    &Watermark{Last: -1},
		events:  []eventstore.EventData{eventstore.JSONEvent(receiptType, r)},
	}
}

// newCategories returns the sorted categories, or name prefixes, of the transaction's streams. It returns nil unless
// all the streams are new. A transaction that only creates streams may generate their keys, so the categories can be
// all that a repeat has in common with it.
func (tx *Transaction) newCategories() (categories []string) {
	for _, p := range tx.parts {
		if p.base.Last >= 0 {
			return nil
		}
		category, _, _ := strings.Cut(p.stream, "-")
		categories = append(categories, category)
	}

	slices.Sort(categories)
	return slices.Compact(categories)
}

// createsLike reports whether this attempt could be a repeat of an earlier transaction that only created streams.
func (tx *Transaction) createsLike(r *receipt) bool {
	categories := tx.newCategories()
	if slices.ContainsFunc(tx.parts, func(p *part) bool { return len(p.events) > 0 }) {
		return categories != nil && slices.Equal(categories, r.Created)
	}

	// An attempt without events may have returned before it used all categories, so one match is enough.
	return slices.ContainsFunc(categories, func(c string) bool { return slices.Contains(r.Created, c) })
}

// earlier returns what an earlier call with the same request ID has stored, or nil. Call it after the last attempt: if
// that attempt saw events of the earlier call, the receipt is then sure to be visible too.
func (tx *Transaction) earlier(ctx context.Context) ([]Stored, error) {
	stream := receiptPrefix + tx.id
	page, err := tx.storage.ReadPage(ctx, stream, 0, 1)
	if err != nil || len(page.Events) == 0 {
		return nil, err
	}

	var r receipt
	if e := page.Events[0].Original(); e.Type != receiptType || json.Unmarshal(e.Data, &r) != nil || len(r.Stored) == 0 {
		return nil, fmt.Errorf("the first event of %q is not a transaction receipt: use another RequestID", stream)
	}

	wasUsed := func(p *part) bool {
		return slices.Contains(r.Checked, p.stream) ||
			slices.ContainsFunc(r.Stored, func(s Stored) bool { return s.Stream == p.stream })
	}
	if len(tx.parts) > 0 && !slices.ContainsFunc(tx.parts, wasUsed) && !tx.createsLike(&r) {
		return nil, fmt.Errorf("%w: a transaction on other streams, such as %q, already used RequestID %q: give each transaction its own ID",
			eventstore.ErrArgument, r.Stored[0].Stream, tx.id)
	}
	return r.Stored, nil
}
