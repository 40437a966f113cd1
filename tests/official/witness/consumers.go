package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/tests/official/witness/record"

	api "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/persistent"
)

// consumer joins a group.
func consumer(stream, group string, buffer int) string {
	return strings.TrimSuffix(groupOf(stream, group), "}") +
		fmt.Sprintf(" buffer_size:%d uuid_option{structured{}}}", buffer)
}

// ids lists the ids of the events among the responses, as acks and nacks want them:
// a link's own id where there is one.
func ids(responses []proto.Message) string {
	var list strings.Builder
	for _, m := range responses {
		e := m.(*api.ReadResp).GetEvent()
		id := e.GetEvent().GetId()
		if e.GetLink() != nil {
			id = e.GetLink().GetId()
		}
		if id != nil {
			fmt.Fprintf(&list, " ids{%s}", prototext.MarshalOptions{}.Format(id))
		}
	}
	return list.String()
}

func ack(responses []proto.Message) string { return "ack{" + ids(responses) + "}" }

func nack(action string, responses []proto.Message) string {
	return fmt.Sprintf(`nack{%s action:%s reason:"because"}`, ids(responses), action)
}

// parked names the stream of a group's parked messages.
func parked(stream, group string) string {
	return "$persistentsubscription-" + stream + "::" + group + "-parked"
}

var consumers = []scenario{
	{"consume-ack", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 3)
		s.Call(create, groupOn(a, g, "start{}", settings))
		c := s.Open(consume, consumer(a, g, 10))
		got := c.Wait(4)
		c.Send(ack(got))
		fill(s, a, 2)
		got = c.Wait(2)
		s.Call(getInfo, groupOf(a, g))
		c.Send(ack(got))
		c.Wait(0)
		c.End()
		s.Pause(2500 * time.Millisecond) // for the checkpoint
		s.Call(getInfo, groupOf(a, g))
		c = s.Note("nothing is left").Open(consume, consumer(a, g, 10))
		c.Wait(1)
		c.End()
	}},
	{"consume-nack", func(s *record.Session) {
		for _, action := range []string{"Unknown", "Park", "Retry", "Skip", "Stop"} {
			a, g := s.Name(strings.ToLower(action)), s.Name("g")
			fill(s, a, 2)
			s.Call(create, groupOn(a, g, "start{}", with("max_retry_count:2")))
			c := s.Open(consume, consumer(a, g, 1))
			got := c.Wait(2)
			c.Send(nack(action, got))
			for range 4 { // retries end in parking
				got = c.Wait(0)
				if action != "Retry" || len(got) == 0 {
					break
				}
				c.Send(nack(action, got))
			}
			c.Send(ack(got))
			c.Wait(0)
			c.End()
			s.Call("streams.Read", from(parked(a, g), "start{}", "count:5"+usual))
			s.Call("streams.Read", from(parked(a, g), "start{}", "count:5 resolve_links:true"+usual))
			s.Call(getInfo, groupOf(a, g))
		}
	}},
	{"consume-replay", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 4)
		s.Call(create, groupOn(a, g, "start{}", settings))
		limit := func(limit string) string { return strings.TrimSuffix(groupOf(a, g), "}") + " " + limit + "}" }
		s.Note("nothing parked").Call(replay, limit("no_limit{}"))
		c := s.Open(consume, consumer(a, g, 10))
		c.Send(nack("Park", c.Wait(5)))
		c.Wait(0)
		s.Call(replay, limit("stop_at:2"))
		c.Send(ack(c.Wait(2)))
		s.Call(replay, limit("no_limit{}"))
		c.Send(ack(c.Wait(2)))
		c.Wait(0)
		c.End()
		s.Note("no limit given").Call(replay, groupOf(a, g))
		s.Note("negative limit").Call(replay, limit("stop_at:-1"))
		s.Note("no such group").Call(replay, strings.TrimSuffix(groupOf(a, s.Name("none")), "}")+" no_limit{}}")
		s.Call("streams.Read", from(parked(a, g), "start{}", "count:5"+usual))
	}},
	{"consume-buffer", func(s *record.Session) {
		a := s.Name("a")
		fill(s, a, 12)
		for _, size := range []int{1, 3, 20, 0, -1} {
			g := s.Name(fmt.Sprint("of-", size))
			s.Call(create, groupOn(a, g, "start{}", settings))
			c := s.Note("buffer of %d", size).Open(consume, consumer(a, g, size))
			got := c.Wait(1)
			c.Send(ack(got))
			c.Wait(0)
			c.End()
		}
	}},
	{"consume-timeout", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 1)
		s.Call(create, groupOn(a, g, "start{}", with("message_timeout_ms:1000", "max_retry_count:1")))
		c := s.Note("never acked").Open(consume, consumer(a, g, 5))
		c.Wait(3)
		s.Pause(2500 * time.Millisecond)
		c.Wait(0)
		c.End()
		s.Call("streams.Read", from(parked(a, g), "start{}", "count:5"+usual))
	}},
	{"consume-unknown-ids", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 2)
		s.Call(create, groupOn(a, g, "start{}", settings))
		c := s.Open(consume, consumer(a, g, 5))
		got := c.Wait(3)
		for _, request := range []string{
			"ack{ids{" + structured(uuid.New()) + "}}", `ack{ids{string:"` + uuid.NewString() + `"}}`, "ack{}", "nack{}",
			ack(got), ack(got), "nack{action:99}", "", consumer(a, g, 5),
		} {
			c.Send(request)
			c.Wait(0)
		}
		fill(s, a, 1)
		c.Wait(1)
		c.End()
	}},
	{"consume-links", func(s *record.Session) {
		a, links := s.Name("a"), s.Name("links")
		fill(s, a, 2)
		s.Call("streams.Append", write(links, "any{}", link(0, a), link(9, a), link(1, a))...)
		for i, resolve := range []string{"resolve_links:false", "resolve_links:true"} {
			g := s.Name(fmt.Sprint(i))
			s.Call(create, groupOn(links, g, "start{}", with(resolve)))
			c := s.Open(consume, consumer(links, g, 5))
			c.Send(ack(c.Wait(3)))
			c.Wait(0)
			c.End()
			s.Call(getInfo, groupOf(links, g))
		}
	}},
	{"consume-together", func(s *record.Session) {
		for _, strategy := range []string{"RoundRobin", "DispatchToSingle", "Pinned"} {
			a, g := s.Name(strings.ToLower(strategy)), s.Name("g")
			s.Call(create, groupOn(a, g, "start{}", with(fmt.Sprintf("consumer_strategy:%q", strategy), "max_subscriber_count:2")))
			one := s.Note("first").Open(consume, consumer(a, g, 2))
			one.Wait(1)
			two := s.Note("second").Header("connection-name", "second").Open(consume, consumer(a, g, 2))
			two.Wait(1)
			three := s.Note("one too many").Open(consume, consumer(a, g, 2))
			three.Wait(1)
			three.End()
			s.Call(getInfo, groupOf(a, g))
			fill(s, a, 6)
			if strategy == "Pinned" { // which of the two gets them hangs on the stream's name
				s.Pause(time.Second)
			} else {
				got := one.Wait(1)
				two.Wait(0)
				one.Send(ack(got))
				one.Wait(0)
				two.Wait(0)
			}
			one.End()
			two.End()
		}
	}},
	{"consume-deleted", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 1)
		s.Call(create, groupOn(a, g, "start{}", settings))
		c := s.Note("the group is deleted").Open(consume, consumer(a, g, 5))
		c.Wait(2)
		s.Call(remove, groupOf(a, g))
		c.Wait(1)
		c.End()
		s.Note("no such group").Call(consume, consumer(a, g, 5))

		s.Call(create, groupOn(a, g, "start{}", settings))
		c = s.Note("the group is updated").Open(consume, consumer(a, g, 5))
		c.Wait(2)
		s.Call(update, groupOn(a, g, "start{}", updating(settings)))
		c.Wait(1)
		c.End()

		b := s.Name("b")
		fill(s, b, 1)
		s.Call(create, groupOn(b, g, "start{}", settings))
		c = s.Note("the stream is deleted").Open(consume, consumer(b, g, 5))
		c.Wait(2)
		s.Call("streams.Tombstone", target(b, "any{}"))
		c.Wait(0)
		c.End()
	}},
}
