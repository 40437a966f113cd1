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

// A transaction with a request id also stores a receipt, as the first event of a stream that is named after the id. So a repeat
// gets a conflict, and costs the first call no read. Ids in the metadata of the events would not do, because a repeat may
// end before it has used a stream that got events.
const (
	receiptPrefix = "eventsrc_transaction-"
	receiptType   = "$eventsrcTransaction" // readers leave out types with $
)

// receipt is the data of that event.
type receipt struct {
	Stored  []Stored `json:"stored"`
	Checked []string `json:"checked,omitempty"` // the other streams that the transaction has used
	Created []string `json:"created,omitempty"` // see newCategories
}

// errHasReceipt says that the append has found the stream of the receipt.
var errHasReceipt = errors.New("the request's receipt was deleted")

// receiptPart returns the part that stores the receipt of the current run.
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
		stream: receiptPrefix + tx.id, streams: NewStreams(tx.storage), base: &Mark{Last: -1},
		events: []eventstore.EventData{eventstore.JSONEvent(receiptType, r)},
	}
}

// newCategories returns the sorted categories of the streams of the current run, or nil if one of these streams exists. Such a
// run may have made up all its keys, so that a repeat has only the categories in common with it.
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

// createsLike reports whether the current run can be a repeat of a transaction that has only created streams. A run that
// has ended early may lack some of its categories.
func (tx *Transaction) createsLike(r *receipt) bool {
	categories := tx.newCategories()
	if slices.ContainsFunc(tx.parts, func(p *part) bool { return len(p.events) > 0 }) {
		return categories != nil && slices.Equal(categories, r.Created)
	}
	return slices.ContainsFunc(categories, func(c string) bool { return slices.Contains(r.Created, c) })
}

// earlier returns what an earlier call with the same id has stored, or nil. It is called after the last run, so it finds the
// receipt if that run has seen events of the earlier call.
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
		return slices.Contains(r.Checked, p.stream) || slices.ContainsFunc(r.Stored, func(s Stored) bool { return s.Stream == p.stream })
	}
	if len(tx.parts) > 0 && !slices.ContainsFunc(tx.parts, wasUsed) && !tx.createsLike(&r) {
		return nil, fmt.Errorf("%w: a transaction on other streams, such as %q, already used RequestID %q: give each transaction its own ID",
			eventstore.ErrArgument, r.Stored[0].Stream, tx.id)
	}
	return r.Stored, nil
}
