package persistent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// Each worker acks the events that its own Config.Where leaves out, so they are lost for a worker with a wider filter.
// This file keeps such a worker out of the group. It uses the records that recordWhere writes.

// rememberedFilters is how many of the recorded filters a worker may return to.
const rememberedFilters = 32

// newGroupType is the type of the record after which no earlier filter counts. It has no data, like the record of a
// worker without a filter.
const newGroupType = "$GroupCreated"

// admit refuses a worker that may need events that the earlier workers have acked without handling them. A filter that
// the group has had before is admitted, so that a rollback or the restart of an old worker never fails. So is a worker
// without a filter, which makes no request, and one that may not read the records.
func (t target) admit(ctx context.Context, cfg *Config) error {
	if cfg.Where.IsZero() {
		return nil
	}

	recorded, err := t.recordedFilters(ctx)
	if err != nil || len(recorded) == 0 {
		return err
	}

	own, last := describeWhere(&cfg.Where), recorded[0]
	isKnown := slices.Contains(recorded, own) || last == describeWhere(&cfg.PreviousWhere)
	if isKnown || filters.DigestOf(parseWhere(last)).Covers(cfg.Where) {
		return nil
	}
	return argument("Where is %s, but the workers of the group have had %s, and acknowledge other events without handling them: "+
		"give the further events their own group, or set PreviousWhere to the old filter if none that you need "+
		"is written until the old workers have stopped", own, last)
}

// recordedFilters returns the descriptions of the filters with which workers have joined the group, newest first.
func (t target) recordedFilters(ctx context.Context) ([]string, error) {
	opts := append(groupconfig.ReadOptions(t.opts), eventstore.Backward())
	page, err := t.client.ReadPage(bookkeeping.Mark(ctx), t.whereStream(), eventstore.End, rememberedFilters, opts...)

	isMissing := errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrStreamDeleted)
	if err != nil && !isMissing && !transport.IsDeniedByNode(err) {
		return nil, fmt.Errorf("read the filters of the group's workers: %w", err)
	}

	var recorded []string
	for _, e := range page.Events {
		if e.Event.Type == newGroupType {
			break
		}
		recorded = append(recorded, string(e.Event.Data))
	}
	return recorded, nil
}

// forgetFilters lets a new group take any filter, although a deleted one of the same name has left its records.
func (t target) forgetFilters(ctx context.Context) {
	lookup, cancel := lookupContext(ctx)
	defer cancel()

	last, err := groupconfig.LastEvent(lookup, t.client, t.whereStream(), t.opts...)
	if err != nil || last == nil || last.Type == newGroupType {
		return // most groups have no records, and their creator may have no permission to look
	}

	_, err = t.client.AppendOne(lookup, t.whereStream(), eventstore.Any, eventstore.EventData{Type: newGroupType}, t.opts...)
	if err != nil {
		t.logger().WarnContext(ctx, "a new group keeps the filter of a deleted one, so a wider filter needs PreviousWhere",
			slog.Any("err", err))
	}
}

// parseWhere returns the filter of which describeWhere has returned text. It returns no filter for any other text.
func parseWhere(text string) eventstore.Filter {
	kind, list, _ := strings.Cut(text, " [")

	var texts []string
	for {
		quoted, err := strconv.QuotedPrefix(list)
		if err != nil {
			break
		}
		unquoted, _ := strconv.Unquote(quoted)
		texts = append(texts, unquoted)
		list = strings.TrimPrefix(list[len(quoted):], " ")
	}
	if len(texts) == 0 {
		return eventstore.Filter{}
	}

	switch kind {
	case "Category":
		return eventstore.Category(texts[0]).Or(texts[1:]...)
	case "StreamId Prefix":
		return eventstore.StreamPrefix(texts...)
	case "EventType Prefix":
		return eventstore.EventTypePrefix(texts...)
	case "StreamId Regex":
		return eventstore.StreamRegexp(texts[0])
	case "EventType Regex":
		return eventstore.EventTypeRegexp(texts[0])
	}
	return eventstore.Filter{}
}
