package main

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
	"github.com/goeventstore/eventstore/tests/official/witness/witnesspb"

	_ "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/gossip"
	_ "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/serverfeatures"
)

// others are who else may call: nobody in particular, and somebody unknown.
func others(s *record.Session) []*record.Session {
	return []*record.Session{s, s.Anonymous(), s.Note("wrong password").As("admin", "wrong")}
}

var features = []scenario{
	{"features", func(s *record.Session) {
		for _, who := range others(s) {
			who.Call("server_features.GetSupportedMethods", "")
		}
	}},
	{"gossip", func(s *record.Session) {
		for _, who := range others(s) {
			who.Call("gossip.Read", "")
		}
	}},
	{"monitoring", func(s *record.Session) {
		for _, who := range others(s) {
			for _, request := range []string{"refresh_time_period_in_ms:60000", "use_metadata:true refresh_time_period_in_ms:60000"} {
				stats := who.Open("monitoring.Stats", request)
				stats.Wait(1)
				stats.End()
			}
		}
	}},
}

var operations = []scenario{
	{"operations-others", func(s *record.Session) {
		for _, who := range others(s)[1:] {
			operate(who)
		}
		operate(user(s, "ann"))
	}},
	{"operations", func(s *record.Session) {
		operate(s)
		s.Call("operations.StartScavenge", "")
		s.Call("operations.StartScavenge", "options{thread_count:-1}")
		s.Call("operations.StartScavenge", "options{thread_count:1 start_from_chunk:99}")
		s.Call("operations.StopScavenge", "")
	}},
	{"operations-restart", func(s *record.Session) {
		a, g := s.Name("a"), s.Name("g")
		fill(s, a, 1)
		s.Call(create, groupOn(a, g, "start{}", settings))
		c := s.Note("while the subsystem restarts").Open(consume, consumer(a, g, 5))
		c.Wait(2)
		s.Call("persistent_subscriptions.RestartSubsystem", "")
		c.Wait(1)
		c.End()
		s.Until(settled, getInfo, groupOf(a, g))
		s.Call("operations.RestartPersistentSubscriptions", "")
		s.Until(settled, getInfo, groupOf(a, g))
		s.Call("projections.RestartSubsystem", "")
	}},
}

// operate makes every call of the operations service that leaves the server running.
func operate(s *record.Session) {
	s.Call("operations.MergeIndexes", "")
	s.Call("operations.SetNodePriority", "priority:1")
	s.Call("operations.SetNodePriority", "priority:0")
	s.Note("no such scavenge").Call("operations.StopScavenge", "options{scavenge_id:\"none\"}")
	id := scavenge(s.Call("operations.StartScavenge", "options{thread_count:1}"))
	s.Note("may be over").Call("operations.StopScavenge", fmt.Sprintf("options{scavenge_id:%q}", id))
	s.Pause(time.Second)
	s.Note("is over").Call("operations.StopScavenge", fmt.Sprintf("options{scavenge_id:%q}", id))
}

func scavenge(responses []proto.Message) string {
	if len(responses) == 0 {
		return ""
	}
	return responses[0].(*witnesspb.ScavengeResp).GetScavengeId()
}

// ending is for -shutdown: after it the server is of no more use.
var ending = []scenario{
	{"shutdown", func(s *record.Session) {
		for _, who := range []*record.Session{s.Anonymous(), s.Note("wrong password").As("admin", "wrong"), s} {
			who.Call("operations.ResignNode", "")
		}
		s.Pause(2 * time.Second)
		s.Note("after resigning").Call("streams.Append", write(s.Name("a"), "any{}", events(1)...)...)
		sub := s.Note("while the server shuts down").Open("streams.Read", from(s.Name("b"), "end{}", live))
		sub.Wait(1)
		for _, who := range []*record.Session{s.Anonymous(), s.Note("wrong password").As("admin", "wrong"), s} {
			who.Call("operations.Shutdown", "")
		}
		sub.Wait(1)
		sub.End()
	}},
}
