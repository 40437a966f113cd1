package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/alecthomas/kong"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/cli/program"
)

// readSideCommands has the commands for the read sides of a program that runs chief serve.
type readSideCommands struct {
	managerFlags
	JSON bool `name:"json" help:"Print JSON instead of tables."`

	List    listReadSides  `cmd:"" help:"Show the state, lag and last error of each shard."`
	Offset  readSideOffset `cmd:"" help:"Show the log position up to which events have been handled."`
	Pause   changeReadSide `cmd:"" help:"Stop delivering events until you run resume, even across restarts of chief serve."`
	Resume  changeReadSide `cmd:"" help:"Resume shards that are paused or were stopped by the failure policy."`
	Skip    changeReadSide `cmd:"" help:"Move each failing shard past its failing event, without calling the read handler."`
	Restart changeReadSide `cmd:"" help:"Redeliver all events, starting at the oldest one that compaction (CHIEF_KEEP_EVENTS) has not removed."`
	ToEnd   moveToEnd      `cmd:"" help:"Jump to the end of the log, so that the read handler receives only events stored from now on."`
	Skipped skippedEvents  `cmd:"" help:"List the skipped events, oldest first."`
	Replay  replaySkipped  `cmd:"" help:"Redeliver the skipped events to the read handler."`
	Forget  forgetReadSide `cmd:"" help:"Delete the progress of a read side that is no longer configured, so that compaction (CHIEF_KEEP_EVENTS) stops waiting for it."`
}

// readSideFlag and shardFlag take one value. Using the last of several would leave the others as they are, without a word.
type (
	readSideFlag []string
	shardFlag    []uint64
)

// Validate is called by kong.
func (f readSideFlag) Validate() error {
	return program.RefuseRepetition(f, "run the command once for each read side")
}

func (f readSideFlag) value() string { return cmp.Or(f...) }

// Validate is called by kong.
func (f shardFlag) Validate() error {
	return program.RefuseRepetition(f, "run the command once for each shard")
}

// chosenShards are the shards that a command is for.
type chosenShards struct {
	ID    readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
	Shard shardFlag    `sep:"none" placeholder:"NUMBER" help:"Apply to this shard only (default: all shards)."`
}

type listReadSides struct {
	ID readSideFlag `name:"id" sep:"none" placeholder:"ID" help:"Show only this read side."`
}

// Run prints the shards of all read sides, or of one.
func (l *listReadSides) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.ListShardsResponse
	if err := c.call(ctx, chiefpb.ReadSideService_ListShards_FullMethodName, &chiefpb.ListShardsRequest{ReadSideId: l.ID.value()}, &response); err != nil {
		return err
	}
	slices.SortFunc(response.Shards, func(a, b *chiefpb.Shard) int {
		return cmp.Or(strings.Compare(a.GetReadSideId(), b.GetReadSideId()), cmp.Compare(a.GetNumber(), b.GetNumber()))
	})
	rows := [][]string{{"READ SIDE", "SHARD", "STATE", "LAG", "OFFSET", "PROCESS", "ERROR"}}
	for _, s := range response.GetShards() {
		lag, problem := "", s.GetLastError()
		if s.GetWaitingSince() != nil {
			lag = age(time.Since(s.GetWaitingSince().AsTime()))
		}
		if s.GetFailingEntityId() != "" {
			problem = fmt.Sprintf("revision %d of %s: %s", s.GetFailingRevision(), s.GetFailingEntityId(), problem)
		}
		rows = append(rows, []string{
			s.GetReadSideId(), strconv.Itoa(int(s.GetNumber())), strings.ToLower(strings.TrimPrefix(s.GetState().String(), "STATE_")),
			lag, strconv.FormatUint(s.GetOffset(), 10), s.GetProcess(), problem,
		})
	}
	return c.print(p.out, &response, rows)
}

type readSideOffset struct{ chosenShards }

// Run prints the offsets of the shards.
func (o *readSideOffset) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.GetLatestOffsetResponse
	if len(o.Shard) == 0 {
		if err := c.call(ctx, manager+"GetLatestOffset", &chiefpb.GetLatestOffsetRequest{ReadSideId: o.ID.value()}, &response); err != nil {
			return err
		}
	} else {
		var one chiefpb.GetLatestOffsetByShardResponse
		if err := c.call(ctx, manager+"GetLatestOffsetByShard", &chiefpb.GetLatestOffsetByShardRequest{
			ReadSideId: o.ID.value(), ClusterShardNumber: o.Shard[0],
		}, &one); err != nil {
			return err
		}
		response.Offsets = append(response.Offsets, one.GetOffsets())
	}
	slices.SortFunc(response.Offsets, func(a, b *chiefpb.ReadSideOffset) int {
		return cmp.Compare(a.GetClusterShardNumber(), b.GetClusterShardNumber())
	})
	rows := [][]string{{"SHARD", "OFFSET"}}
	for _, offset := range response.GetOffsets() {
		rows = append(rows, []string{strconv.FormatUint(offset.GetClusterShardNumber(), 10), strconv.FormatUint(offset.GetOffset(), 10)})
	}
	return c.print(p.out, &response, rows)
}

// changeReadSide is one of the commands in changes.
type changeReadSide struct{ chosenShards }

// changes are the methods of the commands. The methods for one shard have the same names with ByShard at the end.
var changes = map[string]string{"pause": "PauseReadSide", "resume": "ResumeReadSide", "restart": "RestartReadSide", "skip": "SkipOffset"}

// Run changes what the shards do.
func (r *changeReadSide) Run(ctx context.Context, p process, c *readSideCommands, line *kong.Context) error {
	command := line.Selected().Name
	method, request := manager+changes[command], proto.Message(&chiefpb.ReadSideRequest{ReadSideId: r.ID.value()})
	if len(r.Shard) > 0 {
		method, request = method+"ByShard", &chiefpb.ReadSideByShardRequest{ReadSideId: r.ID.value(), ClusterShardNumber: r.Shard[0]}
	}
	var response chiefpb.ReadSideResponse
	if err := c.call(ctx, method, request, &response); err != nil {
		return err
	}
	if !response.GetSuccessful() {
		return fmt.Errorf("%s: the request for read side %q was not successful: see the log of chief serve", command, r.ID.value())
	}
	return c.print(p.out, &response, nil)
}

type moveToEnd struct {
	ID readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
}

// Run lets a read side continue at the end.
func (m *moveToEnd) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.MoveToEndResponse
	if err := c.call(ctx, chiefpb.ReadSideService_MoveToEnd_FullMethodName, &chiefpb.MoveToEndRequest{ReadSideId: m.ID.value()}, &response); err != nil {
		return err
	}
	return c.print(p.out, &response, nil)
}

type forgetReadSide struct {
	ID readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
}

// Run removes a read side from the store.
func (f *forgetReadSide) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.ForgetReadSideResponse
	if err := c.call(ctx, chiefpb.CompactionService_ForgetReadSide_FullMethodName, &chiefpb.ForgetReadSideRequest{ReadSideId: f.ID.value()}, &response); err != nil {
		return err
	}
	return c.print(p.out, &response, nil)
}

// maxSkipped is the most events that ListSkipped returns, whatever the limit of the request.
const maxSkipped = 1000

type skippedEvents struct {
	ID    readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
	Limit uint32       `default:"100" help:"Maximum number of events to show, up to 1000 (default: ${default})."`
}

// Run prints the events that a read side has skipped.
func (s *skippedEvents) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.ListSkippedResponse
	if err := c.call(ctx, chiefpb.ReadSideService_ListSkipped_FullMethodName, &chiefpb.ListSkippedRequest{ReadSideId: s.ID.value(), Limit: s.Limit}, &response); err != nil {
		return err
	}
	rows := [][]string{{"ENTITY", "REVISION", "ATTEMPTS", "ERROR"}}
	for _, e := range response.GetEvents() {
		rows = append(rows, []string{e.GetEntityId(), strconv.Itoa(int(e.GetRevisionNumber())), strconv.Itoa(int(e.GetAttempts())), e.GetError()})
	}
	switch n := len(response.GetEvents()); {
	case n == maxSkipped:
		_, _ = fmt.Fprintf(p.err, "chief: there may be more than these %d events, which is the most that one request returns\n", n)
	case n > 0 && n == int(s.Limit):
		_, _ = fmt.Fprintf(p.err, "chief: there may be more than these %d events, see --limit\n", n)
	}
	return c.print(p.out, &response, rows)
}

type replaySkipped struct {
	ID readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
}

// Run sends the skipped events again, and prints how many are handled now.
func (r *replaySkipped) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.ReplaySkippedResponse
	err := c.call(ctx, chiefpb.ReadSideService_ReplaySkipped_FullMethodName, &chiefpb.ReplaySkippedRequest{ReadSideId: r.ID.value()}, &response)
	if err != nil {
		return err
	}
	if response.GetFailed() > 0 {
		err = fmt.Errorf("%d of %d events failed again and were kept: see chief readside skipped",
			response.GetFailed(), response.GetHandled()+response.GetFailed())
	}
	return errors.Join(c.print(p.out, &response, [][]string{
		{"HANDLED", "FAILED"}, {strconv.Itoa(int(response.GetHandled())), strconv.Itoa(int(response.GetFailed()))},
	}), err)
}

// manager is the service that Chief of State has too. Its methods are called by name, because its generated code is only
// for tests.
const manager = "/chief_of_state.v1.ReadSideManagerService/"

// callTimeout is for all calls but the one that sends events again, which can take any time.
const callTimeout = time.Minute

// call calls a method of the program at c.Address.
func (c *readSideCommands) call(ctx context.Context, method string, request, response proto.Message) error {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if method == chiefpb.ReadSideService_ReplaySkipped_FullMethodName {
		limited = ctx
	}
	const missing = "Start chief serve with COS_READ_SIDE_ENABLED=true, and if it has CHIEF_MANAGER_ADDRESS, pass that address with --address"
	return c.use(ctx, missing, func(conn *grpc.ClientConn) error { return conn.Invoke(limited, method, request, response) })
}

// print prints a response as JSON or as a table. The first row is the header. nil is no table.
func (c *readSideCommands) print(w io.Writer, response proto.Message, rows [][]string) error {
	if c.JSON {
		text, err := protojson.MarshalOptions{EmitUnpopulated: true}.Marshal(response)
		if err != nil {
			return err
		}
		var line bytes.Buffer
		if err := json.Compact(&line, text); err != nil { // protojson adds spaces at random
			return err
		}
		_, err = fmt.Fprintln(w, printable(line.String()))
		return err
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		for i, cell := range row {
			row[i] = cmp.Or(printable(cell), "-")
		}
		_, _ = fmt.Fprintln(table, strings.Join(row, "\t")) // Flush has the error
	}
	return table.Flush()
}

// printable replaces the characters that a terminal could take for commands, or that change the direction of the text,
// by their escapes in JSON.
func printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			_, _ = fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// age returns a duration in its largest unit.
func age(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", max(0, d/time.Second)) // clocks can differ
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}
