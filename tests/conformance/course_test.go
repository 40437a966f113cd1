package conformance_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// The largest differences between a cluster and its recording. In the recording, the time from the end of a leader to
// the next successful write varies between 0.1 s and 1.7 s (12 rounds of election-times-kill.jsonl). Two runs of a
// real cluster differ by this much too.
const (
	electionSpread = 1800 * time.Millisecond
	// answerSpread is the allowed difference after a time may be twice or half as long as recorded.
	answerSpread = 500 * time.Millisecond
	// late is the time between the request of a write and its event after which a subscription counts as delayed.
	late = 500 * time.Millisecond
)

// traffic has the frames between the clients and the nodes of a cluster, from the recording or from this run.
type traffic struct {
	frames []sent           // in the order of their times
	nodes  map[int32]string // by the ports for clients
}

// sent is a frame on a connection.
type sent struct {
	*line
	at       time.Duration
	toServer bool
}

// A course has the outcomes of all requests of one kind on one connection, or of a subscription, in order. Equal
// outcomes in a row are one run.
type course struct {
	lane string
	runs []run
}

// run is a number of requests with the same outcome.
type run struct {
	n           int // line of the first request
	outcome     string
	first       time.Duration // when it was sent, or when the event arrived
	least, most time.Duration // until the reply
}

func (c *course) String() string {
	var outcomes []string
	for _, r := range c.runs {
		outcomes = append(outcomes, r.outcome)
	}
	return strings.Join(outcomes, ", ")
}

// add adds the outcome of a request.
func (c *course) add(n int, outcome string, at, took time.Duration) {
	if last := len(c.runs) - 1; last >= 0 && c.runs[last].outcome == outcome {
		c.runs[last].least, c.runs[last].most = min(c.runs[last].least, took), max(c.runs[last].most, took)
		return
	}
	c.runs = append(c.runs, run{n, outcome, at, took, took})
}

// variants returns the course with and without the runs that depend on chance. Those with the most runs come first.
func (c *course) variants(chances []chance) []*course {
	all := []*course{{lane: c.lane}}
	for _, r := range c.runs {
		var with []*course
		for _, v := range all {
			longer := &course{lane: v.lane, runs: slices.Clone(v.runs)}
			if last := len(longer.runs) - 1; last >= 0 && longer.runs[last].outcome == r.outcome {
				longer.runs[last].least, longer.runs[last].most = min(longer.runs[last].least, r.least), max(longer.runs[last].most, r.most)
			} else {
				longer.runs = append(longer.runs, r)
			}
			with = append(with, longer)
		}
		if mayBe(chances, c.lane, r.outcome) {
			with = append(with, all...)
		}
		all = with
	}
	slices.SortStableFunc(all, func(a, b *course) int { return len(b.runs) - len(a.runs) })
	return all
}

// alike returns two variants of the courses that are equal, or the courses themselves if there are none.
func alike(recorded, ours *course, chances []chance) (r, o *course) {
	of := ours.variants(chances)
	for _, r := range recorded.variants(chances) {
		for _, o := range of {
			if r.String() == o.String() {
				return r, o
			}
		}
	}
	return recorded, ours
}

// mayBe reports whether an outcome depends on chance.
func mayBe(chances []chance, lane, outcome string) bool {
	return slices.ContainsFunc(chances, func(c chance) bool { return c.lane == lane && c.outcome == outcome })
}

// laneOf returns a name for all requests of the same kind.
func laneOf(f *sent) string {
	name := f.conn + " " + f.command.String()
	m := messageOf(f.command)
	if asks, ok := m.(interface{ GetRequireLeader() bool }); ok && decode(f.body, m) == nil && asks.GetRequireLeader() {
		name += " by the leader"
	}
	if f.auth != nil {
		name += " with login"
	}
	return name
}

// courses returns the outcomes of all requests by their kind, in the order of the first requests.
func (t *traffic) courses() []*course {
	var all []*course
	replies := map[exchange][]*sent{}
	asked := map[string]time.Duration{} // when the write of an event was requested, by its id
	for i := range t.frames {
		f := &t.frames[i]
		if !f.toServer {
			replies[f.exchange()] = append(replies[f.exchange()], f)
		} else if f.command == messages.WriteEvents {
			var m pb.WriteEvents
			_ = decode(f.body, &m)
			for _, e := range m.GetEvents() {
				asked[string(e.GetEventId())] = f.at
			}
		}
	}
	for i := range t.frames {
		f := &t.frames[i]
		if !f.toServer || f.command == messages.HeartbeatResponse {
			continue
		}
		lane := laneOf(f)
		k := slices.IndexFunc(all, func(c *course) bool { return c.lane == lane })
		if k < 0 {
			k = len(all)
			all = append(all, &course{lane: lane})
		}
		got := replies[f.exchange()]
		subscribes := f.command == messages.SubscribeToStream || f.command == messages.ConnectToPersistentSubscription
		switch {
		case subscribes:
			for _, a := range got {
				all[k].add(a.n, t.pushed(a, asked), a.at, 0)
			}
			all = append(all, numbersOf(lane, got))
		case len(got) == 0:
			all[k].add(f.n, "no answer", f.at, 0)
		default:
			all[k].add(f.n, t.outcome(got[0]), f.at, got[0].at-f.at)
		}
	}
	return all
}

// pushed returns the outcome of an event for a subscription.
func (t *traffic) pushed(f *sent, asked map[string]time.Duration) string {
	e := eventOf(f)
	if e == nil {
		return t.outcome(f)
	}
	if written, ok := asked[string(e.GetEventId())]; ok && f.at-written > late {
		return "late event"
	}
	return "event"
}

// eventOf returns the event in a frame for a subscription, or nil.
func eventOf(f *sent) *pb.EventRecord {
	switch f.command {
	case messages.StreamEventAppeared:
		var m pb.StreamEventAppeared
		_ = decode(f.body, &m)
		return m.GetEvent().GetEvent()
	case messages.PersistentSubscriptionStreamEventAppeared:
		var m pb.PersistentSubscriptionStreamEventAppeared
		_ = decode(f.body, &m)
		return m.GetEvent().GetEvent()
	}
	return nil
}

// numbersOf returns a course that shows whether the event numbers of a subscription have gaps.
func numbersOf(lane string, got []*sent) *course {
	c := &course{lane: lane + ", numbers"}
	next := int64(-1)
	for _, a := range got {
		e := eventOf(a)
		switch {
		case e == nil:
			continue
		case next >= 0 && e.GetEventNumber() != next:
			c.add(a.n, fmt.Sprintf("%d instead of %d", e.GetEventNumber(), next), a.at, 0)
		default:
			c.add(a.n, "one by one", a.at, 0)
		}
		next = e.GetEventNumber() + 1
	}
	return c
}

// outcome returns the result of a reply without the parts that depend on chance.
func (t *traffic) outcome(f *sent) string {
	switch f.command {
	case messages.NotHandled:
		var m pb.NotHandled
		_ = decode(f.body, &m)
		if m.GetReason() != pb.NotHandled_NotLeader {
			return m.GetReason().String()
		}
		var hint pb.LeaderInfo
		_ = decode(m.GetAdditionalInfo(), &hint)
		return pointsTo(t.nodes[hint.GetExternalTcpPort()])
	case messages.WriteEventsCompleted:
		var m pb.WriteEventsCompleted
		_ = decode(f.body, &m)
		return m.GetResult().String()
	case messages.ReadEventCompleted:
		var m pb.ReadEventCompleted
		_ = decode(f.body, &m)
		return "ReadEvent " + m.GetResult().String()
	case messages.ReadStreamEventsForwardCompleted:
		var m pb.ReadStreamEventsCompleted
		_ = decode(f.body, &m)
		return "ReadStream " + m.GetResult().String()
	}
	return f.command.String()
}

func pointsTo(node string) string { return "NotLeader -> " + cmp.Or(node, "a node that is not there") }

// compareCourses compares the recorded courses with those of this run. The requests are the same.
func compareCourses(recorded, ours []*course, chances []chance, loose time.Duration) (found []difference, compared int) {
	for _, r := range recorded {
		o := &course{lane: r.lane}
		if i := slices.IndexFunc(ours, func(c *course) bool { return c.lane == r.lane }); i >= 0 {
			o = ours[i]
		}
		r, o := alike(r, o, chances)
		n := 0
		if len(r.runs) > 0 {
			n = r.runs[0].n
		}
		if r.String() != o.String() {
			found = append(found, difference{n, r.lane, r.String(), o.String()})
			continue
		}
		for i := range r.runs {
			found = append(found, compareRuns(r.lane, &r.runs[i], &o.runs[i], loose)...)
			compared++
		}
	}
	return found, compared
}

func compareRuns(lane string, r, o *run, loose time.Duration) (found []difference) {
	if off := o.first - r.first; off < -electionSpread-loose || off > electionSpread+loose {
		found = append(found, difference{r.n, lane + ", " + r.outcome + " from", inMs(r.first), inMs(o.first)})
	}
	if !sameMagnitude(r.least, o.least) || !sameMagnitude(r.most, o.most) {
		found = append(found, difference{
			r.n, lane + ", " + r.outcome + " after", inMs(r.least) + " to " + inMs(r.most), inMs(o.least) + " to " + inMs(o.most),
		})
	}
	return found
}

func sameMagnitude(recorded, ours time.Duration) bool {
	return ours <= 2*recorded+answerSpread && ours >= recorded/2-answerSpread
}

func inMs(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }
