package main

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/tests/official/witness/record"

	api "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/persistent"
)

// settings are what clients send by default.
const settings = "message_timeout_ms:30000 checkpoint_after_ms:2000 min_checkpoint_count:10 max_checkpoint_count:1000" +
	" live_buffer_size:500 read_batch_size:20 history_buffer_size:500 max_retry_count:10" +
	` consumer_strategy:"RoundRobin"`

// with changes single settings: "max_retry_count:2" replaces what settings say.
func with(changes ...string) string {
	fields := strings.Fields(settings)
	for _, c := range changes {
		key, _, _ := strings.Cut(c, ":")
		for i, f := range fields {
			if strings.HasPrefix(f, key+":") {
				fields[i] = ""
			}
		}
		fields = append(fields, c)
	}
	return strings.Join(fields, " ")
}

// updating takes out what Update does not know.
func updating(settings string) string {
	return strings.Replace(settings, `consumer_strategy:"RoundRobin"`, "named_consumer_strategy:RoundRobin", 1)
}

// groupOn asks for a group on a stream. Like clients it says twice which stream and from where:
// servers of 2020 know only the second way.
func groupOn(stream, group, start, settings string) string {
	if start == "end{}" {
		settings += " revision:18446744073709551615"
	} else if strings.HasPrefix(start, "revision:") {
		settings += " " + start
	}
	return fmt.Sprintf("options{stream{stream_identifier{stream_name:%q} %s} stream_identifier{stream_name:%[1]q} group_name:%[3]q settings{%[4]s}}",
		stream, start, group, settings)
}

// groupOnAll asks for a group on $all.
func groupOnAll(group, rest, settings string) string {
	return fmt.Sprintf("options{all{%s} group_name:%q settings{%s}}", rest, group, settings)
}

// groupOf names a group of a stream, as Delete, GetInfo and ReplayParked want it.
func groupOf(stream, group string) string {
	if stream == "$all" {
		return fmt.Sprintf("options{all{} group_name:%q}", group)
	}
	return fmt.Sprintf("options{stream_identifier{stream_name:%q} group_name:%q}", stream, group)
}

const (
	create  = "persistent_subscriptions.Create"
	update  = "persistent_subscriptions.Update"
	remove  = "persistent_subscriptions.Delete"
	getInfo = "persistent_subscriptions.GetInfo"
	list    = "persistent_subscriptions.List"
	replay  = "persistent_subscriptions.ReplayParked"
	consume = "persistent_subscriptions.Read"
)

// settled says whether a group has started.
func settled(responses []proto.Message) bool {
	if len(responses) == 0 {
		return true // there is none, or no such method
	}
	status := responses[0].(*api.GetInfoResp).GetSubscriptionInfo().GetStatus()
	return strings.Contains(status, "Live")
}

var persistent = []scenario{
	{"persistent-manage", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 3)
		s.Note("no such group").Call(update, groupOn(a, g, "start{}", updating(settings)))
		s.Note("no such group").Call(remove, groupOf(a, g))
		s.Note("no such group").Call(getInfo, groupOf(a, g))
		s.Call(create, groupOn(a, g, "start{}", settings))
		s.Note("exists").Call(create, groupOn(a, g, "start{}", settings))
		s.Until(settled, getInfo, groupOf(a, g))
		s.Call(update, groupOn(a, g, "revision:1", updating(with("max_retry_count:3", "resolve_links:true", "extra_statistics:true"))))
		s.Until(settled, getInfo, groupOf(a, g))
		s.Call(create, groupOn(a, s.Name("g2"), "end{}", settings))
		s.Call(create, groupOn(s.Name("missing"), g, "end{}", settings))
		s.Own().Call(list, "options{list_all_subscriptions{}}")
		s.Own().Call(list, fmt.Sprintf("options{list_for_stream{stream{stream_name:%q}}}", a))
		s.Own().Call(list, fmt.Sprintf("options{list_for_stream{stream{stream_name:%q}}}", s.Name("none")))
		s.Own().Call(list, "options{}")
		s.Call(remove, groupOf(a, g))
		s.Note("again").Call(remove, groupOf(a, g))
		s.Call(getInfo, groupOf(a, g))
	}},
	{"persistent-settings", func(s *record.Session) {
		a := s.Name("a")
		fill(s, a, 3)
		for i, changed := range []string{
			settings, "", `consumer_strategy:"DispatchToSingle"`, `consumer_strategy:"Pinned"`, `consumer_strategy:"PinnedByCorrelation"`,
			"named_consumer_strategy:RoundRobin", "named_consumer_strategy:Pinned", with(`consumer_strategy:"Unheard"`),
			with("message_timeout_ms:0"), with("message_timeout_ms:-1"), with("checkpoint_after_ms:0"), with("checkpoint_after_ms:-1"),
			strings.Replace(with("message_timeout_ms:0"), "message_timeout_ms:0", "message_timeout_ticks:50000000", 1),
			with("min_checkpoint_count:0"), with("min_checkpoint_count:2000"), with("max_retry_count:0"), with("max_retry_count:-1"),
			with("max_subscriber_count:3"), with("max_subscriber_count:-1"), with("live_buffer_size:0"), with("live_buffer_size:10"),
			with("read_batch_size:0"), with("read_batch_size:500"), with("read_batch_size:501"), with("history_buffer_size:0"),
		} {
			g := s.Name(fmt.Sprint(i))
			s.Call(create, groupOn(a, g, "start{}", changed))
			s.Until(settled, getInfo, groupOf(a, g))
			s.Call(remove, groupOf(a, g))
		}
		for i, start := range []string{"revision:2", "revision:99", "revision:18446744073709551615", ""} {
			g := s.Name(fmt.Sprint("start-", i))
			s.Call(create, groupOn(a, g, start, settings))
			s.Until(settled, getInfo, groupOf(a, g))
		}
		old := fmt.Sprintf("options{stream_identifier{stream_name:%q} group_name:%q settings{revision:1 %s}}", a, s.Name("old"), settings)
		s.Note("as clients of 2020 ask").Call(create, old)
		s.Until(settled, getInfo, groupOf(a, s.Name("old")))
	}},
	{"persistent-malformed", func(s *record.Session) {
		a := s.Name("a")
		for _, request := range []string{
			"", "options{}", groupOn("", s.Name("g"), "start{}", settings), groupOn(a, "", "start{}", settings),
			groupOn("$all", s.Name("g"), "start{}", settings), groupOn(a, "a::b/c "+s.Name("g"), "start{}", settings),
			fmt.Sprintf("options{stream{stream_identifier{stream_name:%q} start{}} group_name:%q}", a, s.Name("g")),
		} {
			s.Call(create, request)
		}
		for _, method := range []string{update, remove, getInfo, list, replay} {
			s.Call(method, "")
			s.Call(method, "options{}")
		}
		s.Call(consume)
		for _, request := range []string{
			"", "ack{}", "options{}",
			fmt.Sprintf("options{stream_identifier{stream_name:%q} group_name:%q uuid_option{structured{}}}", a, s.Name("g")),
			fmt.Sprintf("options{stream_identifier{stream_name:%q} group_name:%q buffer_size:5}", a, s.Name("g")),
		} {
			s.Call(consume, request)
		}
	}},
	{"persistent-as-others", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 1)
		s.Call(create, groupOn(a, g, "start{}", settings))
		ann := user(s, "ann")
		for _, who := range []*record.Session{ann, s.Anonymous(), s.Note("wrong password").As("admin", "wrong")} {
			who.Call(create, groupOn(a, s.Name("new"), "start{}", settings))
			who.Call(update, groupOn(a, g, "start{}", updating(settings)))
			who.Call(getInfo, groupOf(a, g))
			who.Own().Call(list, fmt.Sprintf("options{list_for_stream{stream{stream_name:%q}}}", a))
			who.Call(replay, strings.TrimSuffix(groupOf(a, g), "}")+" no_limit{}}")
			c := who.Open(consume, consumer(a, g, 5))
			c.Wait(1)
			c.End()
			who.Call(remove, groupOf(a, g))
		}
	}},
}
