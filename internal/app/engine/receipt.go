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

// A receipt is an extra event that a transaction stores, so that a retry with the same request ID is not applied twice.
// It is the first event of a stream that is named after the ID.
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

// errHasReceipt signals that a request is a duplicate, so the application should get the first call's stored result.
// The application sees this error only if that result can no longer be found, which is why the text says "deleted".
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

	// The result needs its own stream so that a retry can always find it, even if the retry uses different streams.
	return &part{
		stream:  receiptPrefix + tx.id,
		streams: NewStreams(tx.storage),
		base:    &Watermark{Last: -1}, // require a new stream, so that the append fails if this request ID was used
		events:  []eventstore.EventData{eventstore.JSONEvent(receiptType, r)},
	}
}

// newCategories returns the sorted name prefixes of the transaction's streams, such as "order" for "order-42". It
// returns nil unless all the streams are new.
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

// createsLike reports whether tx creates the same kinds of streams as the earlier transaction that r describes. If it
// does, tx is taken to be a retry of that transaction.
func (tx *Transaction) createsLike(r *receipt) bool {
	// A retry may generate different stream names, such as "order-43" for "order-42", so compare only the prefixes.
	categories := tx.newCategories() // nil if any of the streams already exists, which rules out a match
	if slices.ContainsFunc(tx.parts, func(p *part) bool { return len(p.events) > 0 }) {
		return categories != nil && slices.Equal(categories, r.Created)
	}

	// This transaction wrote nothing, so it may have returned before it reached all the streams that the original used.
	// Accept it as a retry if the two have even one kind of stream in common, such as "order".
	return slices.ContainsFunc(categories, func(c string) bool { return slices.Contains(r.Created, c) })
}

// earlier looks up the result that a previous call stored under the same request ID, and returns nil if there is none.
// Call it after the transaction has run, because a duplicate call may commit in the meantime.
func (tx *Transaction) earlier(ctx context.Context) ([]Stored, error) {
	stream := receiptPrefix + tx.id
	// A call stores its events and its result atomically. So if our transaction has read the events of a duplicate
	// call, this read is sure to find that call's result.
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
