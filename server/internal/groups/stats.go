package groups

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Stats are the statistics of a group.
type Stats struct {
	Settings     Settings
	Status       string // in EventStoreDB's wording, such as "Live" or "Behind, ReplayingParkedMessages"
	PerSecond    int    // messages sent since the last call of Stats
	Total        int64  // messages sent
	SinceLast    int64  // messages sent since the last call of Stats
	Checkpoint   int64  // the last checkpoint that this server has submitted for writing, or -1
	LastKnown    int64  // the highest number that the group has seen, -1 if there is none
	Buffered     int    // events in the buffer
	LiveBuffered int    // events in the live buffer
	Retrying     int
	InFlight     int // outstanding messages
	Consumers    []ConsumerStats

	// These fields hold Checkpoint and LastKnown as strings, or "" if there is no value. A group on $all reports log
	// positions here, and -1 in the numeric fields.
	CheckpointText, LastKnownText string
}

// ConsumerStats are the statistics of a consumer.
type ConsumerStats struct {
	From, User       string // User is "" for an anonymous user
	Name             string
	PerSecond        int
	Total, SinceLast int64
	Free, InFlight   int
	Measured         []Measurement // empty unless the group collects extra statistics
}

// Measurement is one statistic of a consumer's processing times, such as the median, in milliseconds.
type Measurement struct {
	Key   string
	Value int
}

// Stats returns the current statistics.
func (g *Group) Stats() Stats {
	now := g.now()
	elapsed := now.Sub(g.lastStats)
	perSecond := func(n int64) int {
		if elapsed <= 0 {
			return 0
		}
		return int(n * int64(time.Second) / int64(elapsed))
	}

	s := Stats{
		Settings:       g.settings,
		Status:         g.status(),
		Total:          g.total,
		SinceLast:      g.total - g.lastTotal,
		Checkpoint:     g.checkpoint,
		LastKnown:      g.lastKnown,
		CheckpointText: numberText(g.checkpoint),
		LastKnownText:  numberText(g.lastKnown),
		Buffered:       g.buffer.len(),
		LiveBuffered:   g.liveBuffer.n,
		Retrying:       g.retrying.len(),
		InFlight:       g.table.size,
	}
	if g.log != nil {
		s.Checkpoint = -1
		s.CheckpointText = positionText(g.log.checkpoint)
		s.LastKnownText = positionText(g.log.lastKnown)
	}
	s.PerSecond = perSecond(s.SinceLast)
	g.lastStats = now
	g.lastTotal = g.total

	for _, c := range g.consumers {
		since := c.total - c.lastTotal
		c.lastTotal = c.total
		s.Consumers = append(s.Consumers, ConsumerStats{
			From:      c.From,
			User:      c.User,
			Name:      c.Name,
			PerSecond: perSecond(since),
			Total:     c.total,
			SinceLast: since,
			Free:      c.free(),
			InFlight:  c.slotsInUse,
			Measured:  c.latencies.measurements(),
		})
	}
	return s
}

// SlotsInUse returns the total number of occupied slots across all consumers.
func (s *Stats) SlotsInUse() (n int) {
	for i := range s.Consumers {
		n += s.Consumers[i].InFlight
	}
	return n
}

func numberText(number int64) string {
	if number < 0 {
		return ""
	}
	return strconv.FormatInt(number, 10)
}

func positionText(p store.Position) string {
	if p == NoPosition {
		return ""
	}
	return p.String()
}

func (g *Group) status() string {
	var flags []string
	if !g.live {
		flags = append(flags, "Behind")
	}
	if g.reading {
		flags = append(flags, "OutstandingPageRequest")
	}
	if g.replaying {
		flags = append(flags, "ReplayingParkedMessages")
	}
	if g.live {
		flags = append(flags, "Live")
	}
	return strings.Join(flags, ", ")
}

// latencies records how long a consumer took to process each of its most recent messages.
type latencies struct {
	ms   []int // a ring buffer of durations in milliseconds
	next int
}

const maxLatencies = 1000

func (l *latencies) add(d time.Duration) {
	ms := int(d.Milliseconds())
	if len(l.ms) < maxLatencies {
		l.ms = append(l.ms, ms)
		return
	}
	l.ms[l.next] = ms
	l.next = (l.next + 1) % maxLatencies
}

// measurements summarizes the recorded processing times, with the same keys and in the same order as EventStoreDB.
func (l *latencies) measurements() []Measurement {
	if l == nil || len(l.ms) == 0 {
		return nil
	}

	sorted := slices.Sorted(slices.Values(l.ms))
	n, sum := len(sorted), 0
	for _, ms := range sorted {
		sum += ms
	}

	percentile := func(thousandths int) int { return sorted[min(n*thousandths/1000, n-1)] }
	return []Measurement{
		{"Mean", sum / n},
		{"Median", sorted[n/2]},
		{"Fastest", sorted[0]},
		{"Quintile 1", percentile(0)},
		{"Quintile 2", percentile(200)},
		{"Quintile 3", percentile(400)},
		{"Quintile 4", percentile(600)},
		{"Quintile 5", percentile(800)},
		{"90%", percentile(900)},
		{"95%", percentile(950)},
		{"99%", percentile(990)},
		{"99.5%", percentile(995)},
		{"99.9%", percentile(999)},
		{"Highest", sorted[n-1]},
	}
}
