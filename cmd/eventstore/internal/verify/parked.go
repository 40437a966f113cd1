package verify

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/parallel"
)

const linkType = "$>"

// parseLink parses a link such as "3@order-2" into a stream and an event number. The number is -1 if text is not a
// link.
func parseLink(text string) (stream string, number int64) {
	digits, stream, _ := strings.Cut(text, "@")
	number, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || stream == "" {
		return "", -1
	}
	return stream, number
}

// readParked lists a group's parked messages in a form that can be compared between servers. A link is listed as the
// NUMBER@STREAM of its target, and any other message by its event ID.
func (d *side) readParked(ctx context.Context, key groupKey) (messages []string, err error) {
	var indirect []int
	err = d.open(key.parked(), eventstore.Start).each(ctx, func(r *eventstore.ResolvedEvent) error {
		text := r.Event.ID.String()
		if r.Event.Type == linkType {
			text = string(r.Event.Data)
			if stream, number := parseLink(text); number >= 0 && scope.KindOf(stream).Treatment == scope.Projected {
				indirect = append(indirect, len(messages))
			}
		}
		if r.Event.Type == scope.FillerType {
			text = "a filler"
		}
		messages = append(messages, text)
		return nil
	})
	if err != nil {
		return nil, err
	}

	// Replace references such as 7@$ce-order with the original event. Each server numbers such streams differently.
	return messages, parallel.Each(ctx, maxParallelGroups, indirect, func(ctx context.Context, i int) error {
		stream, number := parseLink(messages[i])
		link, _, err := d.readFirst(ctx, stream, eventstore.At(number))
		if link != nil && link.Event.Number == number && link.Event.Type == linkType {
			messages[i] = string(link.Event.Data)
		}
		return err
	})
}

// expectsInCopy reports whether a parked (dead-lettered) message should have been copied to the target server. It need
// not be if its event was not copied, such as a deleted event or one of the server's internal events.
func (v *Verifier) expectsInCopy(g *group, message string) bool {
	name, number := parseLink(message)
	if s := v.byName[name]; s != nil {
		isWrittenLater := number > s.in[source].last && s.in[source].deleted == 0
		return s.has(number) || isWrittenLater
	}
	if number < 0 {
		return !strings.HasPrefix(message, "-1@")
	}
	return !scope.OfServer(name) && !scope.Renumbered(g.stream)
}

// compareParked checks that replaying a group's parked messages would deliver the same events on both servers.
func (v *Verifier) compareParked(ctx context.Context, g *group) (*problem, error) {
	if scope.Matches(v.Select.Exclude, g.parked()) {
		return nil, nil
	}

	// surplus is how many more times the source has each message than the target. count is the total on both servers.
	surplus, count := make(map[string]int), 0
	var own [2]*metadata
	for _, d := range []*side{v.to, v.from} {
		messages, err := d.readParked(ctx, g.groupKey)
		if err != nil {
			return nil, err
		}
		if len(messages) > 0 {
			own[d.index], err = d.readMetadata(ctx, g.parked())
			if err != nil {
				return nil, err
			}
		}

		for _, message := range messages {
			if !v.expectsInCopy(g, message) {
				continue
			}
			count++
			surplus[message] += [...]int{source: 1, target: -1}[d.index]
			if surplus[message] == 0 {
				delete(surplus, message)
			}
		}
	}

	messages := slices.Sorted(maps.Keys(surplus))
	extra := slices.IndexFunc(messages, func(message string) bool { return surplus[message] < 0 })
	lacking := slices.IndexFunc(messages, func(message string) bool { return surplus[message] > 0 })
	switch used := g.resume[target].stored && !v.standalone; {
	case extra >= 0 && !used:
		return differs("only the target has the parked message %.200q", messages[extra]), nil
	case lacking >= 0:
		return behind("the target is missing the parked message %.200q", messages[lacking]), nil
	case used:
	case count > 0 && differentKey(own[source], own[target]) != "":
		return differs("the metadata of its parked messages differs in %s", differentKey(own[source], own[target])), nil
	}
	return nil, nil
}
