package main

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/tests/official/witness/record"

	api "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/projections"
)

// counting is a query that counts a stream's events.
func counting(stream string) string {
	return fmt.Sprintf("fromStream('%s').when({$init: function() { return {n: 0}; }, counted: function(s, e) { s.n++; }}).outputState()", stream)
}

// inStatus says whether a projection has come to one of the states.
func inStatus(states ...string) func([]proto.Message) bool {
	return func(responses []proto.Message) bool {
		for _, m := range responses {
			for _, state := range states {
				if strings.HasPrefix(m.(*api.StatisticsResp).GetDetails().GetStatus(), state) {
					return true
				}
			}
		}
		return len(responses) == 0
	}
}

func named(name, rest string) string { return fmt.Sprintf("options{name:%q %s}", name, rest) }

const statistics = "projections.Statistics"

var projections = []scenario{
	{"projections", func(s *record.Session) {
		a, p := s.Name("a"), s.Name("p")
		fill(s, a, 3)
		s.Call("projections.Create", fmt.Sprintf("options{continuous{name:%q} query:%q}", p, counting(a)))
		s.Until(inStatus("Running", "Faulted"), statistics, named(p, ""))
		s.Note("exists").Call("projections.Create", fmt.Sprintf("options{continuous{name:%q} query:%q}", p, counting(a)))
		counted := func(responses []proto.Message) bool { // all three events
			return len(responses) == 0 || strings.Contains(fmt.Sprint(responses[0]), "number_value:3")
		}
		s.Until(counted, "projections.State", named(p, ""))
		s.Until(counted, "projections.Result", named(p, ""))
		s.Note("no such partition").Call("projections.State", named(p, `partition:"x"`))
		s.Call("projections.Update", named(p, fmt.Sprintf("query:%q no_emit_options{}", counting(s.Name("b")))))
		s.Call("projections.Update", named(p, fmt.Sprintf("query:%q emit_enabled:true", counting(a))))
		s.Note("no emit option").Call("projections.Update", named(p, fmt.Sprintf("query:%q", counting(a))))
		s.Until(inStatus("Running", "Faulted"), statistics, named(p, ""))
		s.Call("projections.Disable", named(p, "write_checkpoint:true"))
		s.Until(inStatus("Stopped"), statistics, named(p, ""))
		s.Note("is enabled no more").Call("projections.Disable", named(p, "write_checkpoint:false"))
		s.Call("projections.Enable", named(p, ""))
		s.Until(inStatus("Running", "Faulted"), statistics, named(p, ""))
		s.Note("is enabled").Call("projections.Enable", named(p, ""))
		s.Call("projections.Reset", named(p, "write_checkpoint:true"))
		s.Until(inStatus("Running", "Faulted"), statistics, named(p, ""))
		s.Note("is enabled").Call("projections.Delete", named(p, "delete_emitted_streams:true delete_state_stream:true delete_checkpoint_stream:true"))
		s.Call("projections.Disable", named(p, "write_checkpoint:false"))
		s.Until(inStatus("Stopped", "Aborted"), statistics, named(p, ""))
		s.Call("projections.Delete", named(p, "delete_emitted_streams:true delete_state_stream:true delete_checkpoint_stream:true"))
		gone := func(responses []proto.Message) bool { return len(responses) == 0 }
		s.Until(gone, statistics, named(p, ""))
	}},
	{"projections-kinds", func(s *record.Session) {
		a := s.Name("a")
		fill(s, a, 3)
		query := fmt.Sprintf(" query:%q}", counting(a))
		for _, mode := range []string{
			fmt.Sprintf("transient{name:%q}", s.Name("transient")),
			fmt.Sprintf("continuous{name:%q emit_enabled:true}", s.Name("emitting")),
			fmt.Sprintf("continuous{name:%q emit_enabled:true track_emitted_streams:true}", s.Name("tracking")),
			fmt.Sprintf("continuous{name:%q track_emitted_streams:true}", s.Name("tracking-only")),
			"one_time{}", "",
		} {
			s.Call("projections.Create", "options{"+mode+query)
		}
		for _, name := range []string{"transient", "emitting", "tracking"} {
			s.Until(inStatus("Running", "Completed", "Faulted"), statistics, named(s.Name(name), ""))
		}
		for _, mode := range []string{"all{}", "transient{}", "continuous{}", ""} {
			s.Own().Call(statistics, "options{"+mode+"}")
		}
		broken := s.Name("broken")
		s.Note("a broken query").Call("projections.Create", fmt.Sprintf("options{continuous{name:%q} query:%q}", broken, "fromStream("))
		s.Until(inStatus("Faulted"), statistics, named(broken, ""))
		s.Note("an empty query").Call("projections.Create", fmt.Sprintf("options{continuous{name:%q}}", s.Name("empty")))
	}},
	{"projections-standard", func(s *record.Session) {
		for _, name := range []string{"$by_category", "$by_event_type", "$by_correlation_id", "$stream_by_category", "$streams"} {
			s.Call(statistics, named(name, ""))
		}
	}},
	{"projections-missing", func(s *record.Session) { manageProjections(s, s.Name("none")) }},
	{"projections-malformed", func(s *record.Session) {
		for _, method := range []string{"Create", "Update", "Delete", "Statistics", "Disable", "Enable", "Reset", "State", "Result"} {
			s.Own().Call("projections."+method, "")
			if method != "Statistics" {
				s.Call("projections."+method, "options{}")
			}
		}
	}},
	{"projections-as-others", func(s *record.Session) {
		ann := user(s, "ann")
		for i, who := range []*record.Session{ann, s.Anonymous(), s.Note("wrong password").As("admin", "wrong")} {
			p := s.Name(fmt.Sprint(i))
			who.Call("projections.Create", fmt.Sprintf("options{continuous{name:%q} query:%q}", p, counting("x")))
			manageProjections(who, p)
		}
	}},
}

// manageProjections makes every call about a projection.
func manageProjections(s *record.Session, p string) {
	s.Until(inStatus("Running", "Faulted"), statistics, named(p, ""))
	s.Call("projections.State", named(p, ""))
	s.Call("projections.Result", named(p, ""))
	s.Call("projections.Update", named(p, fmt.Sprintf("query:%q no_emit_options{}", counting("y"))))
	s.Call("projections.Reset", named(p, ""))
	s.Call("projections.Enable", named(p, ""))
	s.Call("projections.Disable", named(p, "write_checkpoint:true"))
	s.Until(inStatus("Stopped"), statistics, named(p, ""))
	s.Call("projections.Delete", named(p, ""))
}
