package main

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// livedIn is an export of a real server. The $maxAge of some of its streams ends in December 2036.
const livedIn = "../../testdata/exports/lived-in-4.1.4.jsonl.gz"

// plainExport is an export as any program can read it. The test does not use the code of import for that.
type plainExport struct {
	states []plainState
	events []plainEvent
	groups []plainGroup
}

type plainState struct {
	Stream, Metadata, Deleted string
	First, Last               int64
}

// isEmptyDelete reports whether a stream was soft-deleted without ever having an event. Servers from 21.10 on refuse that.
func (s *plainState) isEmptyDelete() bool { return s.Deleted == "soft" && s.Last < 0 }

type plainEvent struct {
	Stream, ID, Type           string
	Number                     int64
	Data, Metadata             json.RawMessage
	DataText, MetadataText     string
	DataBase64, MetadataBase64 []byte
	JSON                       bool
}

type plainGroup struct {
	Stream, Group, NamedConsumerStrategy                                                string
	ResolveLinkTos, ExtraStatistics                                                     bool
	MessageTimeout, CheckPointAfter                                                     int64 // in milliseconds
	LiveBufferSize, HistoryBufferSize, MaxRetryCount, ReadBatchSize, MaxSubscriberCount int
	MinCheckPointCount, MaxCheckPointCount                                              int
	Next                                                                                int64
	Handled                                                                             *struct{ Streams map[string]int64 }
}

func readPlainExport(t *testing.T, name string) (x plainExport) {
	t.Helper()
	f, err := os.Open(name)
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Close()) }()
	z, err := gzip.NewReader(f)
	require.NoError(t, err)
	for d := json.NewDecoder(z); d.More(); {
		var line struct {
			plainEvent

			State *plainState
			Group *plainGroup
		}
		require.NoError(t, d.Decode(&line))
		switch {
		case line.State != nil:
			x.states = append(x.states, *line.State)
		case line.Group != nil:
			x.groups = append(x.groups, *line.Group)
		case line.ID != "":
			x.events = append(x.events, line.plainEvent)
		}
	}
	return x
}

func (e *plainEvent) event() *eventstore.Event {
	stored := func(value []byte, text string, binary []byte) []byte {
		if text != "" {
			return []byte(text)
		}
		return slices.Concat(value, binary)
	}
	return &eventstore.Event{
		Stream: e.Stream, Number: e.Number, ID: uuid.MustParse(e.ID), Type: e.Type, JSON: e.JSON || e.Data != nil,
		Data: stored(e.Data, e.DataText, e.DataBase64), Metadata: stored(e.Metadata, e.MetadataText, e.MetadataBase64),
	}
}

func contentOf(e *eventstore.Event) string {
	return fmt.Sprintf("%d@%s %v %q %v %q %q", e.Number, e.Stream, e.ID, e.Type, e.JSON, e.Data, e.Metadata)
}

func isParked(stream string) bool { return strings.HasPrefix(stream, "$persistentsubscription-") }

// log returns the content of the events in their order, without parked messages.
func (x *plainExport) log() (events []string) {
	for i := range x.events {
		if !isParked(x.events[i].Stream) {
			events = append(events, contentOf(x.events[i].event()))
		}
	}
	return events
}

// movedTo is a server that gets the database.
type movedTo struct {
	target string
	client *eventstore.Client
	admin  *admin.Admin
}

// startMovedTo starts a server. Commands connect to the newest version over gRPC, and to the others over TCP.
func startMovedTo(t *testing.T, version string) movedTo {
	t.Helper()
	dialect, err := server.ParseDialect(version)
	require.NoError(t, err)
	dialect.TLS = false
	s, err := server.Start(server.Config{Dialect: dialect, Projections: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	m := movedTo{target: s.AdminURL()}
	if version == "26.1" {
		m.target = strings.Replace(s.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
	}
	m.client, err = eventstore.Connect(t.Context(), s.AdminURL())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, m.client.Close()) })
	m.admin, err = admin.New(s.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	return m
}

func (m movedTo) read(t *testing.T, stream string, opts ...eventstore.ReadOption) (events []eventstore.ResolvedEvent) {
	t.Helper()
	for e, err := range m.client.ReadStream(t.Context(), stream, eventstore.Start, opts...) {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			break
		}
		require.NoError(t, err, stream)
		events = append(events, e)
	}
	return events
}

func (m movedTo) checkStreams(t *testing.T, x *plainExport) {
	t.Helper()
	shown := make(map[string]bool)
	for _, s := range x.states {
		if isParked(s.Stream) {
			continue
		}
		page, err := m.client.ReadPage(t.Context(), s.Stream, eventstore.Start, eventstore.MaxPageSize, eventstore.RawLinks())
		switch {
		case s.Deleted == "hard":
			require.ErrorIs(t, err, eventstore.ErrStreamDeleted, s.Stream)
			continue
		case s.Deleted == "soft", s.Last < 0:
			require.ErrorIs(t, err, eventstore.ErrStreamNotFound, s.Stream)
		default:
			require.NoError(t, err, s.Stream)
			events := page.Events
			if len(events) == eventstore.MaxPageSize || s.First > 0 { // a page of an old server counts hidden events
				events = m.read(t, s.Stream, eventstore.RawLinks())
			}
			require.Len(t, events, int(s.Last+1-s.First), s.Stream)
			for _, e := range events {
				shown[contentOf(e.Event)] = true
			}
		}
		require.Equal(t, s.Last, page.Last, s.Stream)

		if s.isEmptyDelete() {
			continue
		}
		metadata, err := m.client.Metadata(t.Context(), s.Stream)
		require.NoError(t, err, s.Stream)
		require.Equal(t, s.Deleted == "soft", metadata.SoftDeleted(), s.Stream)
		switch {
		case s.Deleted == "soft":
		case s.Metadata == `{"$maxCount":"3"}`, s.Metadata == `{"$maxCount":`: // servers ignore these
			quoted, _ := json.Marshal(map[string]string{"ignoredMetadata": s.Metadata})
			require.Equal(t, string(quoted), string(metadata.Raw), s.Stream)
		default:
			require.Equal(t, s.Metadata, string(metadata.Raw), s.Stream)
		}
	}
	want, got := x.log(), []string{}
	for _, e := range m.read(t, eventstore.AllStreams, eventstore.RawLinks()) {
		if content := contentOf(e.Event); shown[content] {
			got = append(got, content)
		}
	}
	require.Len(t, shown, len(want))
	requireSameLines(t, want, got)
}

// requireSameLines reports only the first difference.
func requireSameLines(t *testing.T, want, got []string) {
	t.Helper()
	for i := range min(len(want), len(got)) {
		if want[i] != got[i] {
			require.Equal(t, want[i], got[i], "index %d", i)
		}
	}
	require.Equal(t, len(want), len(got)) //nolint:testifylint // Len would print them all
}

func (m movedTo) checkGroup(t *testing.T, x *plainExport, want *plainGroup) {
	t.Helper()
	name := want.Stream + "::" + want.Group
	g, err := m.admin.Group(t.Context(), want.Stream, want.Group)
	require.NoError(t, err, name)
	next := g.Settings.StartFrom
	if last, ok := g.Checkpoint.Number(); ok {
		next = last + 1
	}
	require.Equal(t, admin.GroupSettings{
		ResolveLinks: want.ResolveLinkTos, ExtraStatistics: want.ExtraStatistics, Strategy: want.NamedConsumerStrategy,
		MessageTimeout:  time.Duration(want.MessageTimeout) * time.Millisecond,
		CheckpointAfter: time.Duration(want.CheckPointAfter) * time.Millisecond,
		LiveBuffer:      want.LiveBufferSize, Buffer: want.HistoryBufferSize, ReadBatch: want.ReadBatchSize, MaxRetries: want.MaxRetryCount,
		MinCheckpoint: want.MinCheckPointCount, MaxCheckpoint: want.MaxCheckPointCount, MaxSubscribers: want.MaxSubscriberCount,
		StartFrom: g.Settings.StartFrom,
	}, g.Settings, name)

	parkedStream := "$persistentsubscription-" + name + "-parked"
	var parked, gotParked []string
	pending := make(map[uuid.UUID]bool)
	for i := range x.events {
		if e := &x.events[i]; e.Stream == parkedStream {
			parked = append(parked, parkedTarget(e.DataBase64))
		} else if want.Handled != nil {
			pending[uuid.MustParse(e.ID)] = true
		}
	}
	for _, e := range m.read(t, parkedStream, eventstore.RawLinks()) {
		target := parkedTarget(e.Event.Data)
		if i := len(gotParked); i < len(parked) && parked[i] == "" {
			target = "" // a copy may have replaced it by the event that the link leads to
		}
		gotParked = append(gotParked, target)
	}
	require.Equal(t, parked, gotParked, name)

	if want.Handled == nil {
		require.Equal(t, want.Next, next, name)
		return
	}
	links := m.read(t, want.Stream)
	require.Greater(t, len(links), 1000, name)
	for _, e := range links {
		if e.Event != nil && pending[e.Event.ID] { // a link of an application lists an event a second time
			delete(pending, e.Event.ID)
			last, known := want.Handled.Streams[e.Event.Stream]
			if handled := known && e.Event.Number <= last; handled != (e.Link.Number < next) {
				t.Fatalf("%s continues at %d, and %d@%s is at %d; handled: %v", name, next, e.Event.Number, e.Event.Stream, e.Link.Number, handled)
			}
		}
	}
}

// parkedTarget returns the event that a parked message stands for. It is "" for a link into a category: the file does not
// say which event that was.
func parkedTarget(link []byte) string {
	if strings.Contains(string(link), "@$ce-") {
		return ""
	}
	return string(link)
}

func (m movedTo) check(t *testing.T, x *plainExport) {
	t.Helper()
	m.checkStreams(t, x)
	for i := range x.groups {
		m.checkGroup(t, x, &x.groups[i])
	}
	all, err := m.admin.Groups(t.Context())
	require.NoError(t, err)
	require.Len(t, all, len(x.groups))
}

func TestALivedInDatabaseSurvivesTwoMoves(t *testing.T) {
	t.Parallel()
	testenv.FullLaneOnly(t) // the fast lane imports the smaller samples
	x := readPlainExport(t, livedIn)
	require.Equal(t, []int{2599, 11963, 24}, []int{len(x.states), len(x.events), len(x.groups)})
	for _, route := range [][2]string{{"26.1", "4.1"}, {"3.9.3", "26.1"}} {
		t.Run(route[0]+" to "+route[1], func(t *testing.T) {
			must := func(args ...string) {
				code, _, stderr := runWith(t, "", args...)
				require.Zero(t, code, "%s: %s", args[0], stderr)
			}
			first := startMovedTo(t, route[0])
			must("import", livedIn, "--connect", first.target)
			first.check(t, &x)

			second := startMovedTo(t, route[1])
			copyAll := []string{"copy", "--all", "--connect", first.target, "--to", second.target}
			if route[1] == "26.1" { // it does not check the ACL of an event that is read through a link
				code, _, stderr := runWith(t, "", copyAll...)
				require.Equal(t, 1, code)
				require.Contains(t, stderr, "the copy would expose protected data")
				copyAll = append(copyAll, "--accept", "access")
			}
			must(copyAll...)
			must("verify", "--connect", first.target, "--to", second.target)
			second.check(t, &x)

			name := filepath.Join(t.TempDir(), "again.jsonl.gz")
			must("export", name, "--connect", second.target)
			again := readPlainExport(t, name)
			requireSameLines(t, x.log(), again.log())
			requireSameLines(t, x.summary(), again.summary())
		})
	}
}

// summary describes the streams and the groups, in an order that does not depend on the file.
func (x *plainExport) summary() (lines []string) {
	first := make(map[string]int64)
	for _, s := range x.states {
		var quoted struct{ IgnoredMetadata string }
		if json.Unmarshal([]byte(s.Metadata), &quoted) == nil && quoted.IgnoredMetadata != "" {
			s.Metadata = quoted.IgnoredMetadata
		}
		switch s.Deleted {
		case "":
			first[s.Stream] = s.First
		case "hard": // its numbers have no meaning
			s.First, s.Last = 0, 0
		}
		if !isParked(s.Stream) && !s.isEmptyDelete() {
			lines = append(lines, fmt.Sprintf("%+v", s))
		}
	}
	for _, g := range x.groups {
		handled := g.Handled
		g.Handled = nil
		lines = append(lines, fmt.Sprintf("%+v", g))
		for stream, last := range cmp.Or(handled, new(struct{ Streams map[string]int64 })).Streams {
			if from, known := first[stream]; known && last >= from { // otherwise it has handled only hidden events
				lines = append(lines, fmt.Sprintf("%s::%s has handled %d@%s", g.Stream, g.Group, last, stream))
			}
		}
	}
	slices.Sort(lines)
	return lines
}
