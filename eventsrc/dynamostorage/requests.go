package dynamostorage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/feature/dynamodb/attributevalue"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/goeventstore/eventstore"
)

func numberValue(n int64) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: strconv.FormatInt(n, 10)}
}

func (it *item) key() map[string]types.AttributeValue {
	return map[string]types.AttributeValue{
		"streamName": &types.AttributeValueMemberS{Value: it.Stream},
		"firstEvent": numberValue(it.First),
	}
}

// allItems is a query limit so high that no reply reaches it.
const allItems = 1 << 20

// items queries a stream's DynamoDB items, each a batch of events. It selects them by the number of their first event.
func (s *Storage) items(ctx context.Context, stream string, first, last int64, limit int, newestFirst bool) ([]item, error) {
	// The AWS client would replace invalid bytes, so different streams could end up under the same name.
	if !utf8.ValidString(stream) {
		return nil, fmt.Errorf("%w: the stream name is not valid UTF-8", eventstore.ErrArgument)
	}

	// A reply holds at most 1 MB, so it can have fewer items than the limit although more exist. A caller that needs
	// them all must keep asking until it gets none.
	reply, err := s.client.Query(ctx, &dynamodb.QueryInput{
		TableName:              &s.table,
		ConsistentRead:         new(true),
		KeyConditionExpression: new("streamName = :stream AND firstEvent BETWEEN :first AND :last"),
		ExpressionAttributeValues: map[string]types.AttributeValue{
			":stream": &types.AttributeValueMemberS{Value: stream},
			":first":  numberValue(first),
			":last":   numberValue(last),
		},
		Limit:            new(int32(limit)),
		ScanIndexForward: new(!newestFirst),
	})
	if err != nil {
		return nil, err
	}

	var items []item
	if err := attributevalue.UnmarshalListOfMaps(reply.Items, &items); err != nil {
		return nil, err
	}
	for _, it := range items {
		if len(it.Events) == 0 {
			return nil, fmt.Errorf("item %d of %q has no events: it was written or modified by another program", it.First, stream)
		}
	}
	return items, nil
}

// itemOf returns the item that holds the event with the given number. If the stream ends before that number, it returns
// the stream's last item.
func (s *Storage) itemOf(ctx context.Context, stream string, number int64) (item, error) {
	items, err := s.items(ctx, stream, 0, max(number, 0), 1, true)
	if err != nil || len(items) == 0 {
		return item{}, err // an empty stream gives the zero item and no error
	}
	return items[0], nil
}

func (s *Storage) lastItem(ctx context.Context, stream string) (item, error) {
	return s.itemOf(ctx, stream, math.MaxInt64)
}

// insert stores a new item, and returns false if its key is taken. The existing item may be our own, if the AWS client
// retried after a lost reply.
func (s *Storage) insert(ctx context.Context, it item) (bool, error) {
	values, err := attributevalue.MarshalMap(it)
	if err != nil {
		return false, err
	}

	var a attempts
	_, err = s.client.PutItem(ctx, &dynamodb.PutItemInput{
		TableName:           &s.table,
		Item:                values,
		ConditionExpression: new("attribute_not_exists(firstEvent)"),
	}, a.watch)
	return s.writeResult("append", it.Stream, a, err)
}

// replace writes back the events of an item, and returns false if the item has changed since it was read. That change
// may be our own, if the AWS client retried after a lost reply.
func (s *Storage) replace(ctx context.Context, op string, it item) (bool, error) {
	events, err := attributevalue.Marshal(it.Events)
	if err != nil {
		return false, err
	}

	var a attempts
	_, err = s.client.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName:           &s.table,
		Key:                 it.key(),
		UpdateExpression:    new("SET events = :events, edits = :next"),
		ConditionExpression: new("edits = :edits"),
		ExpressionAttributeValues: map[string]types.AttributeValue{
			":events": events,
			":edits":  numberValue(it.Edits),
			":next":   numberValue(it.Edits + 1),
		},
	}, a.watch)
	return s.writeResult(op, it.Stream, a, err)
}

// writeResult interprets the error of a conditional write. It returns false and no error if the condition was not met.
func (s *Storage) writeResult(op, stream string, a attempts, err error) (bool, error) {
	switch {
	case errors.As(err, new(*types.ConditionalCheckFailedException)):
		return false, nil
	case err != nil:
		return false, s.opError(op, stream, a.unknown, err)
	}
	return true, nil
}

// opError wraps an error with the operation, stream and table. Set unknown if the operation may have been applied.
func (s *Storage) opError(op, stream string, unknown bool, err error) error {
	return &eventstore.OpError{Op: op, Stream: stream, Unknown: unknown, Err: fmt.Errorf("DynamoDB table %q: %w", s.table, err)}
}

// attempts tracks whether a failed request may have taken effect, across all retries of the AWS client.
type attempts struct {
	unknown bool // some attempt may have been applied; only a 4xx reply proves that an attempt was not
}

// watch is a request option for the AWS client that records whether any try of the request may have taken effect.
func (a *attempts) watch(o *dynamodb.Options) {
	step := func(
		ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler,
	) (middleware.DeserializeOutput, middleware.Metadata, error) {
		out, metadata, err := next.HandleDeserialize(ctx, in)
		reply, ok := out.RawResponse.(*smithyhttp.Response)
		a.unknown = a.unknown || !ok || reply.StatusCode/100 != 4
		return out, metadata, err
	}

	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		return stack.Deserialize.Add(middleware.DeserializeMiddlewareFunc("WatchAttempts", step), middleware.After)
	})
}
