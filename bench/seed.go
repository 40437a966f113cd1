package main

import (
	"context"
	"crypto/rand"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
)

// streamPrefix begins the name of each stream that this program writes.
const streamPrefix = "bench-"

func newStream() string { return streamPrefix + rand.Text() }

// content describes the events that a contender reads, with the fields of contend.Task.
type content struct{ events, size, others int }

// seeded says where they are.
type seeded struct {
	stream string
	after  int64 // see contend.Task
}

// seedOnce returns the stream that a contender reads, and writes it unless an earlier run has.
func (on *target) seedOnce(ctx context.Context, client *eventstore.Client, t *contend.Task) (seeded, error) {
	c := content{events: t.Events, size: t.Size, others: t.Others}
	if t.Group != "" {
		c.events++ // for checkAcked
	}
	earlier, exists := on.seeded[c]
	if exists {
		return earlier, nil
	}
	s, err := seed(ctx, client, c)
	isReusable := on.kind == realServer && t.Group == "" // a new group could find the checkpoint of a deleted one
	if err == nil && isReusable {
		on.seeded[c] = s
	}
	return s, err
}

func seed(ctx context.Context, client *eventstore.Client, c content) (seeded, error) {
	otherStream := newStream()
	marker, err := client.AppendOne(ctx, otherStream, eventstore.NoStream, eventstore.EventData{Type: contend.EventType})
	if err != nil {
		return seeded{}, err
	}
	s := seeded{stream: newStream(), after: marker.Position.Commit}
	atOnce := pageEvents
	if c.others > 0 {
		atOnce = 1
	}
	for first := 0; first < c.events; first += atOnce {
		if c.others > 0 {
			_, err = client.Append(ctx, otherStream, eventstore.Any, numbered(0, c.others, c.size))
			if err != nil {
				return seeded{}, err
			}
		}
		_, err = client.Append(ctx, s.stream, eventstore.Any, numbered(first, min(c.events-first, atOnce), c.size))
		if err != nil {
			return seeded{}, err
		}
	}
	return s, nil
}

// numbered returns binary events, which contend.Check accepts from the number first on.
func numbered(first, count, size int) []eventstore.EventData {
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{Type: contend.EventType, Data: contend.Data(int64(first+i), size)}
	}
	return events
}
