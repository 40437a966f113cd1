package main

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/streams"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// Requests are written in protobuf's text format, as in streams.proto and its neighbours.

// structured is an id as most clients send it.
func structured(id uuid.UUID) string {
	return fmt.Sprintf("structured{most_significant_bits:%d least_significant_bits:%d}",
		int64(binary.BigEndian.Uint64(id[:8])), int64(binary.BigEndian.Uint64(id[8:])))
}

// message is the inside of a proposed message.
func message(id uuid.UUID, kind, contentType, data string) string {
	return fmt.Sprintf(`id{%s} metadata{key:"type" value:%q} metadata{key:"content-type" value:%q} data:%q`,
		structured(id), kind, contentType, data)
}

// event is a new JSON event.
func event(kind, data string) string {
	return message(uuid.New(), kind, "application/json", data)
}

// events are n new events with the numbers from 0 on as data.
func events(n int) []string {
	var list []string
	for i := range n {
		list = append(list, event("counted", fmt.Sprintf(`{"n":%d}`, i)))
	}
	return list
}

// target is what Append, Delete and Tombstone begin with.
func target(stream, expected string) string {
	return fmt.Sprintf("options{stream_identifier{stream_name:%q} %s}", stream, expected)
}

// write is a whole Append.
func write(stream, expected string, messages ...string) []string {
	requests := []string{target(stream, expected)}
	for _, m := range messages {
		requests = append(requests, "proposed_message{"+m+"}")
	}
	return requests
}

// fill writes n events to a stream and returns the position of the last one.
func fill(s *record.Session, stream string, n int) string {
	return position(s.Call("streams.Append", write(stream, "any{}", events(n)...)...))
}

// position tells where an Append has put its last event, to be read from again.
func position(responses []proto.Message) string {
	var p *streams.AppendResp_Position
	if len(responses) > 0 {
		p = responses[0].(*streams.AppendResp).GetSuccess().GetPosition()
	}
	return fmt.Sprintf("position{commit_position:%d prepare_position:%d}", p.GetCommitPosition(), p.GetPreparePosition())
}

// usual are the options that clients of today send with a read.
const usual = " no_filter{} uuid_option{structured{}} control_option{compatibility:1}"

// live makes a read a subscription.
const live = "subscription{}" + usual

// from reads a stream.
func from(stream, start, rest string) string {
	return fmt.Sprintf("options{stream{stream_identifier{stream_name:%q} %s} %s}", stream, start, rest)
}

// fromAll reads $all.
func fromAll(start, rest string) string { return fmt.Sprintf("options{all{%s} %s}", start, rest) }

// filtered is usual with a filter instead of none.
func filtered(filter string) string {
	return strings.Replace(usual, "no_filter{}", "filter{"+filter+"}", 1)
}

// link is an event that points to another.
func link(number int, stream string) string {
	return message(uuid.New(), "$>", "application/octet-stream", fmt.Sprintf("%d@%s", number, stream))
}

// describe writes a stream's metadata.
func describe(s *record.Session, stream, json string) {
	s.Call("streams.Append", write("$$"+stream, "any{}", event("$metadata", json))...)
}
