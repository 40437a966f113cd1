package restores

import (
	"math/rand/v2"
	"time"

	"github.com/goeventstore/eventstore"
)

// route is how the client reaches the server.
type route string

const (
	overTCP     route = "TCP"
	overGRPC    route = "gRPC"
	behindProxy route = "proxy"
)

var routes = []route{overTCP, overGRPC, behindProxy}

// fault is what happens to the server.
type fault string

const (
	crashAndRestore fault = "crash and restore"
	stopAndRestore  fault = "stop and restore"
	cut             fault = "cut"
	restart         fault = "restart"
	truncate        fault = "truncate and restart" // removes the last event that the consumer has got, and all older ones
	scavenge        fault = "truncate, scavenge and restart"
)

func (f fault) restores() bool { return f == crashAndRestore || f == stopAndRestore }
func (f fault) removes() bool  { return f == truncate || f == scavenge }

// measure is the unit in which a plan gives the moment of its fault.
type measure string

const (
	byBytes  measure = "bytes" // that the server has sent
	byTime   measure = "time"
	byEvents measure = "events" // that the consumer has got, so the fault happens inside its loop
)

// source is a way to get the events of the stream.
type source string

const (
	fromStream   source = "stream"
	fromLinks    source = "links"
	fromAll      source = "$all"
	fromPrefix   source = "$all with StreamPrefix"
	fromCategory source = "$all with Category"
)

const (
	category = "note"
	key      = "1"
	stream   = category + "-" + key
)

func (s source) stream() string {
	switch s {
	case fromStream:
		return stream
	case fromLinks:
		return "$ce-" + category
	default:
		return eventstore.AllStreams
	}
}

func (s source) filter() eventstore.Filter {
	switch s {
	case fromPrefix:
		return eventstore.StreamPrefix(stream)
	case fromCategory:
		return eventstore.Category(category)
	default:
		return eventstore.Filter{}
	}
}

// plan is everything that a seed decides. Its fields are exported so that a failure prints durations with their units.
type plan struct {
	Route     route
	Dialect   string
	RoundTrip time.Duration
	Source    source
	PageSize  int // 0 for the default
	Borrowed  bool
	Cached    int // how many events the stream has when a load first fills its cache, or 0 for no such load

	Backup, Lost, New int           // numbers of events
	Later             int           // events that a follower gets after the fault
	LaterAfter        time.Duration // since the server is back
	Padding           int           // bytes in each event
	NewPadding        int           // the same for the new events
	ReusesIDs         bool          // the new events have the IDs and times of the lost ones
	HasEpoch          bool          // the restored server has written an epoch record where the first lost event was

	Fault    fault
	Measure  measure
	Moment   float64       // as a part of the old history
	Downtime time.Duration // of the server
	Pause    time.Duration // of the consumer, after a fault inside its loop
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func newPlan(seed uint64, c consumer, via route) plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := plan{
		Route:      via,
		Dialect:    oneOf(r, "23.10", "26.1"),
		RoundTrip:  oneOf(r, 0, time.Millisecond, 50*time.Millisecond),
		Source:     oneOf(r, fromStream, fromLinks, fromAll, fromPrefix, fromCategory),
		PageSize:   oneOf(r, 0, 1, 7, 20, 20),
		Borrowed:   oneOf(r, false, true),
		Later:      1 + r.IntN(30),
		LaterAfter: oneOf(r, 0, time.Second, 30*time.Second),
		Padding:    oneOf(r, 0, 30, 300),
		Fault:      oneOf(r, crashAndRestore, crashAndRestore, stopAndRestore),
		Measure:    oneOf(r, byBytes, byTime, byEvents),
		Moment:     min(1, 1.1*r.Float64()),
		Downtime:   oneOf(r, 0, 0, 30*time.Millisecond, 2*time.Second),
		Pause:      oneOf(r, 0, 5*time.Second),
	}
	if r.IntN(3) == 0 {
		p.Fault = oneOf(r, cut, restart, truncate, scavenge)
	}
	if c.loads && p.Fault.removes() { // a load needs all events
		p.Fault = restart
	}
	if c.isAggregate {
		p.Source, p.PageSize = fromStream, 0
	}
	switch {
	case p.Source == fromCategory:
		p.Dialect = "26.1"
	case via == overTCP:
		p.Dialect = oneOf(r, "4.1", "5.0", "20.10", "23.10")
	}

	events := 20 + r.IntN(100)
	if p.PageSize == 0 {
		events = 600 + r.IntN(900) // the first page has 500
	}
	p.Backup = 1 + r.IntN(events/3)
	if r.IntN(4) == 0 {
		p.Backup = events - 1
	}
	p.Lost = events - p.Backup
	p.HasEpoch = oneOf(r, false, true, true)
	p.New = oneOf(r, 0, r.IntN(p.Lost), p.Lost, p.Lost, p.Lost+1+r.IntN(p.Lost))
	p.NewPadding = oneOf(r, p.Padding, r.IntN(100))
	if c.loads {
		p.Cached = oneOf(r, 0, 0, p.Backup, p.Backup+r.IntN(p.Lost), events)
	}
	if !c.follows {
		p.Later, p.LaterAfter = 0, 0
	}
	return p
}

// bytesPerSecond is the speed of the connections from the server.
const bytesPerSecond = 1 << 20

// bytes estimates how much the server sends for the old history.
func (p *plan) bytes() int { return (p.Backup + p.Lost - p.Cached + 1) * (p.Padding + 150) }

// duration estimates how long it takes to read the old history.
func (p *plan) duration() time.Duration {
	pages := 3
	if p.PageSize > 0 && p.Route == overTCP {
		pages += (p.Backup + p.Lost) / p.PageSize
	}
	return time.Duration(pages)*p.RoundTrip + time.Duration(p.bytes())*time.Second/bytesPerSecond
}
