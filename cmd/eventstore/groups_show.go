package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
)

// groupState is a group's progress as it appears in JSON output.
type groupState struct {
	Status          string    `json:"status"`
	Consumers       int       `json:"consumers"`
	Lag             int64     `json:"lag"`
	InFlight        int       `json:"inFlight"`
	Parked          *int64    `json:"parked,omitempty"` // nil if the user lacks permission to count parked messages
	LagIsLowerBound bool      `json:"lagIsLowerBound"`
	LagAtMost       *int64    `json:"lagAtMost,omitempty"`
	Checkpoint      string    `json:"checkpoint,omitempty"`
	OldestWaiting   time.Time `json:"oldestWaiting,omitzero"`
	Filter          string    `json:"filter,omitempty"`
}

func stateOfGroup(g *admin.Group) groupState {
	ifKnown := func(n int64, known bool) *int64 {
		if !known {
			return nil
		}
		return &n
	}

	s := groupState{
		Status:          g.Status,
		Consumers:       g.Connections,
		Lag:             g.Lag(),
		InFlight:        g.InFlight,
		Parked:          ifKnown(g.Parked()),
		LagIsLowerBound: g.LagIsLowerBound(),
		LagAtMost:       ifKnown(g.LagAtMost()),
		OldestWaiting:   g.OldestWaiting,
		Filter:          g.Filter,
	}
	if !g.Checkpoint.IsStart() {
		s.Checkpoint = strings.TrimPrefix(g.Checkpoint.String(), "after ")
	}
	return s
}

func (s *groupState) lagText() string { return lagText(s.Lag, s.LagIsLowerBound, s.LagAtMost) }

// lagText formats a lag for a table, such as "7", "510+" or "510 to 9000". atMost is the upper bound, or nil if
// unknown.
func lagText(lag int64, isLowerBound bool, atMost *int64) string {
	switch {
	case !isLowerBound:
		return strconv.FormatInt(lag, 10)
	case atMost == nil:
		return fmt.Sprintf("%d+", lag)
	}
	return fmt.Sprintf("%d to %d", lag, *atMost)
}

type listGroups struct {
	httpConnection `embed:""`
	output         `embed:""`

	Stream string `arg:"" optional:"" help:"List only the groups of this stream."`
}

// Run prints the groups.
func (l *listGroups) Run(ctx context.Context, std stdio) error {
	type line struct {
		Stream     string `json:"stream"`
		Group      string `json:"group"`
		groupState        //nolint:embeddedstructfieldcheck // the order of the keys
	}
	type row struct {
		Stream     string `json:"stream"`
		Group      string `json:"group"`
		Status     string `json:"status"`
		Consumers  int    `json:"consumers"`
		Lag        string `json:"lag"`
		InFlight   int    `json:"inFlight"`
		Parked     *int64 `json:"parked"`
		Checkpoint string `json:"checkpoint"`
	}

	return l.withGroups(ctx, std, func(a *admin.Admin) error {
		groups, err := a.GroupsOf(ctx, l.Stream) // without a stream, it lists all groups
		if err != nil {
			return err
		}

		rows := make([]any, len(groups))
		for i := range groups {
			g := &groups[i]
			if s := stateOfGroup(g); l.isTable(std) {
				rows[i] = row{g.Stream, g.Name, s.Status, s.Consumers, s.lagText(), s.InFlight, s.Parked, s.Checkpoint}
			} else {
				rows[i] = line{g.Stream, g.Name, s}
			}
		}
		return printRows(l.output, std, rows...)
	})
}

// shownSettings holds a group's settings for printing, with the same names and value formats as the flags.
type shownSettings struct {
	Stream          string              `json:"stream"`
	Group           string              `json:"group"`
	From            string              `json:"from"`
	Strategy        persistent.Strategy `json:"strategy"`
	MessageTimeout  string              `json:"messageTimeout"`
	MaxRetries      int                 `json:"maxRetries"`
	MaxSubscribers  int                 `json:"maxSubscribers"`
	RawLinks        bool                `json:"rawLinks"`
	Buffer          int                 `json:"buffer"`
	LiveBuffer      int                 `json:"liveBuffer"`
	ReadBatch       int                 `json:"readBatch"`
	CheckpointAfter string              `json:"checkpointAfter"`
	CheckpointMin   int                 `json:"checkpointMin"`
	CheckpointMax   int                 `json:"checkpointMax"`
}

// shownConsumer describes a connected consumer in the output of groups info.
type shownConsumer struct {
	Address   string `json:"address"`
	User      string `json:"user"`
	InFlight  int    `json:"inFlight"`
	FreeSlots int    `json:"freeSlots"`
	Delivered int64  `json:"delivered"`
}

type groupInfo struct {
	oneGroup `embed:""`
	output   `embed:""`
}

// Run prints the settings, the progress and the consumers: as one line of JSON, or as three tables.
func (i *groupInfo) Run(ctx context.Context, std stdio) error {
	return i.withGroup(ctx, std, func(_ *admin.Admin, g *admin.Group) error {
		s, state := g.Settings.ForCreate(), stateOfGroup(g)
		settings := shownSettings{
			Stream:          g.Stream,
			Group:           g.Name,
			From:            strings.TrimPrefix(s.From.String(), "at "),
			Strategy:        s.Strategy,
			MessageTimeout:  max(s.MessageTimeout, 0).String(),
			MaxRetries:      s.MaxRetries,
			MaxSubscribers:  s.MaxSubscribers,
			RawLinks:        s.RawLinks,
			Buffer:          s.Buffer,
			LiveBuffer:      s.LiveBuffer,
			ReadBatch:       s.ReadBatch,
			CheckpointAfter: max(s.CheckpointAfter, 0).String(),
			CheckpointMin:   s.CheckpointMin,
			CheckpointMax:   s.CheckpointMax,
		}
		consumers := make([]shownConsumer, len(g.Consumers))
		for n, c := range g.Consumers {
			consumers[n] = shownConsumer{c.From, c.User, c.InFlight, c.Slots, c.Processed}
		}

		if i.isTable(std) {
			return i.printTables(std, &settings, &state, consumers)
		}
		return printRecord(i.output, std, struct {
			shownSettings
			groupState

			Connections []shownConsumer `json:"connections"`
		}{settings, state, consumers})
	})
}

func (i *groupInfo) printTables(std stdio, settings *shownSettings, s *groupState, consumers []shownConsumer) error {
	if err := printRecord(i.output, std, *settings); err != nil {
		return err
	}

	_, _ = fmt.Fprintln(std.out)
	err := printRecord(i.output, std, struct {
		Status        string    `json:"status"`
		Filter        string    `json:"filter"`
		Checkpoint    string    `json:"checkpoint"`
		Lag           string    `json:"lag"`
		OldestWaiting time.Time `json:"oldestWaiting"`
		InFlight      int       `json:"inFlight"`
		Parked        *int64    `json:"parked"`
		Consumers     int       `json:"consumers"`
	}{s.Status, s.Filter, s.Checkpoint, s.lagText(), s.OldestWaiting, s.InFlight, s.Parked, s.Consumers})
	if err != nil || len(consumers) == 0 {
		return err
	}

	_, _ = fmt.Fprintln(std.out)
	return printRows(i.output, std, consumers...)
}
