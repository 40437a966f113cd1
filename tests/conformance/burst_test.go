package conformance_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// burst has the results of many writes that were in flight when the leader was killed. All of them went the same way.
type burst struct {
	Run          int
	Path         string
	Sent, Stored int
	Connection   string
	Results      []burstResult
}

// burstResult is the number of writes with the same reply that were all stored, or all not stored.
type burstResult struct {
	Answer string
	Stored bool
	Count  int
}

func (r burstResult) String() string {
	if r.Stored {
		return r.Answer + ", stored"
	}
	return r.Answer + ", not stored"
}

// inBurst is the number of writes in flight, as in the recording.
const inBurst = 200

// burstPaths are the ways of the writes to the leader. The names are those of the recording.
const (
	toLeader  = "to the master"
	forwarded = "forwarded by a slave"
)

// replayBursts kills the leader of an embedded cluster as often as in the recording. At that moment many writes are
// in flight, some to the leader and some through a follower.
func replayBursts(t *testing.T, rec *recording) (p *playing) {
	t.Helper()
	rounds := readRounds[burst](t, rec)
	var ours []burst
	for age := range len(rounds) / 2 {
		ours = append(ours, runBurst(t, rec, time.Duration(age)*time.Millisecond)...)
	}
	p = newPlaying(t, nil, rec, nil)
	p.compareBursts(rounds, ours)
	return p
}

// burstAspects are the parts of the bursts that are compared.
var burstAspects = []struct {
	name string
	of   func(*burst) []string
}{
	{" connection", func(b *burst) []string { return []string{b.Connection} }},
	{" answers", func(b *burst) []string { return []string{b.answers()} }},
	{"", (*burst).results},
	{" in number", func(b *burst) []string { return []string{b.numbers()} }},
}

// compareBursts compares the results of the writes. The results of a single run depend on chance. But all runs
// together must have the same kinds of replies and the same kinds of stored writes as the recording.
func (p *playing) compareBursts(rounds, ours []burst) {
	for i, r := range rounds {
		run := fmt.Sprint(i/2+1, " ", []string{toLeader, forwarded}[i%2])
		if is := fmt.Sprint(r.Run, " ", r.Path); is != run {
			p.differs(i+1, "run", is, run)
		}
	}
	for _, path := range []string{toLeader, forwarded} {
		for _, aspect := range burstAspects {
			recorded, lines := outcomesOf(rounds, path, aspect.of)
			have, _ := outcomesOf(ours, path, aspect.of)
			for _, is := range recorded {
				if !slices.Contains(have, is) {
					p.differs(lines[is], path+aspect.name, is, none)
				}
				p.compared++
			}
			for _, is := range have {
				if !slices.Contains(recorded, is) {
					p.differs(len(rounds), path+aspect.name, none, is)
				}
			}
		}
	}
}

// outcomesOf returns the different outcomes of a path, and the first line with each of them.
func outcomesOf(bursts []burst, path string, of func(*burst) []string) (all []string, lines map[string]int) {
	lines = map[string]int{}
	for i := range bursts {
		if bursts[i].Path != path {
			continue
		}
		for _, is := range of(&bursts[i]) {
			if lines[is] == 0 {
				all, lines[is] = append(all, is), i+1
			}
		}
	}
	return all, lines
}

// answers returns the different replies.
func (b *burst) answers() string {
	var all []string
	for _, r := range b.Results {
		all = append(all, r.Answer)
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ", ")
}

func (b *burst) results() (all []string) {
	for _, r := range b.Results {
		all = append(all, r.String())
	}
	return all
}

// numbers checks that each write has a result, and that the number of unknown results is not higher than the number
// of writes in flight.
func (b *burst) numbers() string {
	all, stored, unknown := 0, 0, 0
	for _, r := range b.Results {
		all += r.Count
		if r.Stored {
			stored += r.Count
		}
		if r.Answer != "Success" {
			unknown += r.Count
		}
	}
	switch {
	case all != b.Sent || stored != b.Stored:
		return fmt.Sprintf("%d of %d, %d of %d stored", all, b.Sent, stored, b.Stored)
	case unknown > inBurst+1: // one was written while the test read the results
		return fmt.Sprintf("%d were under way", unknown)
	}
	return "all, and no more unknown than were under way"
}

// runBurst runs the test once. Half of the writes in flight have the given age when the leader is killed.
func runBurst(t *testing.T, rec *recording, age time.Duration) (all []burst) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		s := eventstoretest.Cluster(t, 3, eventstoretest.OnNetwork(network), eventstoretest.WithServer(server.Config{Dialect: rec.dialect()}))
		leader, follower := s.Leader(), s.Followers()[0]
		type sender struct {
			*peer
			path   string
			stream string
			asked  map[messages.ID]uuid.UUID
		}
		var senders []*sender
		for path, id := range map[string]int{toLeader: leader, forwarded: follower} {
			senders = append(senders, &sender{dialPeer(t, clusterNode{s.Cluster, network, id}), path, "s-" + path, map[messages.ID]uuid.UUID{}})
		}
		write := func(count int) {
			for _, c := range senders {
				for range count {
					event := messages.NewEvent{ID: uuid.New(), Type: "t"}
					c.asked[c.send(&messages.Append{Stream: c.stream, Expected: -2, Events: []messages.NewEvent{event}})] = event.ID
				}
			}
		}
		for range 10 {
			write(inBurst)
			time.Sleep(10 * time.Millisecond) // wait for the replies
		}
		write(inBurst / 2)
		time.Sleep(age)
		synctest.Wait()
		s.Partition(leader) // a process that is killed loses the data that it has not sent
		write(inBurst / 2)
		synctest.Wait()
		s.Kill(leader)
		s.Heal()
		time.Sleep(10 * time.Second) // all forwarded writes have timed out after this
		reader := dialPeer(t, clusterNode{s.Cluster, network, s.Leader()})
		for _, c := range senders {
			b := burst{Path: c.path, Connection: "open"}
			c.mu.Lock()
			if c.end != nil {
				b.Connection = ending(c.end)
			}
			c.mu.Unlock()
			stored := map[string]bool{}
			for from, end := int64(0), false; !end; {
				var m pb.ReadStreamEventsCompleted
				reader.call(&messages.StreamRead{Stream: c.stream, From: from, Count: 4000}).into(t, messages.ReadStreamEventsForwardCompleted, &m)
				for _, e := range m.GetEvents() {
					stored[string(e.GetEvent().GetEventId())] = true
				}
				from, end = m.GetNextEventNumber(), m.GetIsEndOfStream()
			}
			answered := map[messages.ID]string{}
			for _, a := range c.rest() {
				answered[a.id] = (&traffic{}).outcome(&sent{line: &line{command: a.command, body: a.body}})
			}
			b.Sent, b.Stored = len(c.asked), len(stored)
			for id, event := range c.asked {
				is := burstResult{Answer: "no answer", Stored: stored[string(messages.AppendGUID(nil, event))]}
				if reply, ok := answered[id]; ok {
					is.Answer = reply
				}
				i := slices.IndexFunc(b.Results, func(r burstResult) bool { return r.Answer == is.Answer && r.Stored == is.Stored })
				if i < 0 {
					i = len(b.Results)
					b.Results = append(b.Results, is)
				}
				b.Results[i].Count++
			}
			all = append(all, b)
		}
	})
	return all
}
