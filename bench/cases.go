package main

import (
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/bench/contend"
)

// The contenders.
const (
	library  = "eventstore"
	traced   = "eventstore+otel"
	peer     = "gesclient"
	official = "official"
)

// benchCase is a case with its load.
type benchCase struct {
	name string
	task contend.Task // without the fields that differ from run to run
}

// The stream that is read, or delivered to a group.
const (
	streamEvents = 10_000
	pageEvents   = 500
	storedEvents = 200_000 // for a group on a server that delivers each event once
)

// contenders returns who runs the case. The second one is the other client.
func (c *benchCase) contenders() []string {
	if c.task.CatchUp && !c.task.NewConnection {
		return []string{library, official, traced}
	}
	if c.task.GRPC {
		return []string{library, official}
	}
	return []string{library, peer}
}

func appends(inFlight int) contend.Task { return contend.Task{InFlight: inFlight, Size: 256} }

func async(inFlight int) contend.Task {
	return contend.Task{InFlight: inFlight, Size: 256, Async: true}
}

func encoded(t contend.Task) contend.Task {
	t.Encode = true
	return t
}

func reads(size int, owned bool) contend.Task {
	return contend.Task{Read: true, InFlight: 1, Size: size, Owned: owned, Events: streamEvents, Page: pageEvents}
}

func group(window int) contend.Task {
	return contend.Task{Group: "bench", InFlight: window, Size: 256, Events: streamEvents}
}

var cases = []benchCase{
	{"append1", appends(1)},
	{"append128", appends(128)},
	{"append1024", appends(1024)},
	{"async1024", async(1024)},
	{"append128json", encoded(appends(128))},
	{"async1024json", encoded(async(1024))},
	{"read256borrowed", reads(256, false)},
	{"read256owned", reads(256, true)},
	{"read1kborrowed", reads(1024, false)},
	{"read1kowned", reads(1024, true)},
	{"persistent", group(256)},
}

func caseNames() string {
	var names []string
	for _, c := range slices.Concat(cases, grpcCases, busyCases, catchUpCases) {
		names = append(names, c.name)
	}
	return strings.Join(names, ", ")
}
