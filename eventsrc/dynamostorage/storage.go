package dynamostorage

import (
	"context"
	"iter"
	"math"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/feature/dynamodb/attributevalue"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// Storage implements [eventsrc.Rewriter], [eventsrc.Lister] and [eventsrc.SnapshotStorage]. It is safe for concurrent
// use.
type Storage struct {
	client       *dynamodb.Client
	table        string
	pollInterval time.Duration
}

var (
	_ eventsrc.Rewriter        = (*Storage)(nil)
	_ eventsrc.SnapshotStorage = (*Storage)(nil)
)

// Option is an option for [New].
type Option func(*Storage)

// PollInterval sets how often Follow polls for new events. AWS charges for each poll. Default: 1 s.
func PollInterval(d time.Duration) Option { return func(s *Storage) { s.pollInterval = d } }

// New returns a storage that uses the given table. It makes no requests. Failed requests are retried according to the
// client's configuration.
func New(client *dynamodb.Client, table string, opts ...Option) *Storage {
	if client == nil || table == "" {
		panic("dynamostorage: New needs a client and a table name")
	}

	s := &Storage{client: client, table: table, pollInterval: time.Second}
	for _, o := range opts {
		o(s)
	}
	return s
}

// Append adds events to the end of a stream. If their total size is too large, the error is a [*TooLargeError]. If it
// is unknown whether they were stored, [eventstore.MaybeApplied] is true for the error.
//
// Each item is keyed by the number of its first event, and a writer stores an item only after reading the previous one.
// Of several writers that have read the same last item, only one can therefore succeed.
func (s *Storage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	it := item{Stream: stream, Created: time.Now().UTC(), Events: make([]event, len(events))}
	for i, e := range events {
		var err error
		if it.Events[i], err = newEvent(e); err != nil {
			return eventstore.WriteResult{}, err
		}
	}
	if err := it.checkSize(); err != nil {
		return eventstore.WriteResult{}, err
	}

	for {
		last, err := s.lastItem(ctx, stream)
		if err != nil {
			return eventstore.WriteResult{}, s.opError("append", stream, false, err)
		}

		it.First = last.last() + 1
		asExpected := expected == eventstore.Any || int64(expected) == last.last()
		switch {
		case !asExpected:
			it.First = int64(expected) + 1
		case len(events) == 0:
			return it.result(), nil
		default:
			stored, err := s.insert(ctx, it)
			if err != nil {
				return eventstore.WriteResult{}, err
			}
			if stored {
				return it.result(), nil
			}
		}

		// Our events may already be stored, by an earlier call or by an attempt whose reply was lost.
		other, err := s.itemOf(ctx, stream, it.First)
		switch {
		case err != nil:
			return eventstore.WriteResult{}, s.opError("append", stream, asExpected, err)
		case len(events) > 0 && other.isSameAppend(&it):
			return it.result(), nil
		case expected != eventstore.Any:
			actual := eventstore.ExpectedVersion(max(last.last(), other.last()))
			return eventstore.WriteResult{}, &eventstore.WrongExpectedVersionError{Stream: stream, Expected: expected, Actual: actual}
		}
	}
}

func (it *item) result() eventstore.WriteResult {
	return eventstore.WriteResult{First: eventstore.ExpectedVersion(it.First), Last: eventstore.ExpectedVersion(it.last())}
}

// ReadPage returns up to count events, and stops at about 1 MB.
func (s *Storage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	last, err := s.lastItem(ctx, stream)
	it := last
	if err == nil && from < last.First {
		it, err = s.itemOf(ctx, stream, from)
	}

	page := eventstore.Page{Stream: stream, Last: last.last()}
	next := addEvents(&page, it, max(from, 0), count)
	limit := min(count, allItems)
	for ; err == nil && len(page.Events) < count && next <= page.Last; limit = min(2*limit, allItems) {
		var items []item
		items, err = s.items(ctx, stream, next, math.MaxInt64, limit, false)
		for _, it := range items {
			next = addEvents(&page, it, next, count)
		}
		// Stop as soon as we have an event to return, or have reached the end of the stream.
		if len(page.Events) > 0 || len(items) == 0 {
			break
		}
	}
	if err != nil {
		return eventstore.Page{Stream: stream, Last: -1}, s.opError("read", stream, false, err)
	}

	page.Next = eventstore.At(min(next, page.Last+1))
	page.End = next > page.Last
	return page, nil
}

// addEvents fills a page with events from one DynamoDB item, which holds a batch of them.
func addEvents(page *eventstore.Page, it item, next int64, count int) int64 {
	for ; next <= it.last() && len(page.Events) < count; next++ {
		if e := it.event(next); e != nil {
			page.Events = append(page.Events, eventstore.ResolvedEvent{Event: e})
		} else {
			// This event was deleted. Deletion goes oldest first, so any that we collected before it are now gone too.
			page.Events = nil
		}
	}
	page.Last = max(page.Last, it.last())
	return next // the event number to continue with
}

// Follow implements [eventsrc.Storage] by polling; see [PollInterval].
func (s *Storage) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return eventsrc.Poll(ctx, s, stream, from, s.pollInterval)
}

// Streams yields the names of the streams that begin with prefix, but may omit snapshot streams. It scans the whole
// table, which AWS charges for.
func (s *Storage) Streams(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		pages := dynamodb.NewScanPaginator(s.client, &dynamodb.ScanInput{
			TableName:                 &s.table,
			ConsistentRead:            new(true),
			ProjectionExpression:      new("streamName"),
			FilterExpression:          new("firstEvent = :first"), // matches one item per stream
			ExpressionAttributeValues: map[string]types.AttributeValue{":first": numberValue(0)},
		})

		for pages.HasMorePages() {
			page, err := pages.NextPage(ctx)
			var items []item
			if err == nil {
				err = attributevalue.UnmarshalListOfMaps(page.Items, &items)
			}
			if err != nil {
				yield("", s.opError("list the streams", "", false, err))
				return
			}

			for _, it := range items {
				if strings.HasPrefix(it.Stream, prefix) && !yield(it.Stream, nil) {
					return
				}
			}
		}
	}
}
