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

// readSideCommands declares the subcommands of chief readside, which manage the read sides of a running chief serve.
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

// readSideFlag and shardFlag accept a single value, but are slices so that a repeated flag can be rejected. Otherwise,
// the command would silently apply to the last value only.
type (
	readSideFlag []string
	shardFlag    []uint64
)

// Validate rejects a repeated --id flag. kong calls it while parsing the command line.
func (f readSideFlag) Validate() error {
	return program.RejectRepetition(f, "run the command once for each read side")
}

func (f readSideFlag) value() string { return cmp.Or(f...) }

// Validate rejects a repeated --shard flag. kong calls it while parsing the command line.
func (f shardFlag) Validate() error {
	return program.RejectRepetition(f, "run the command once for each shard")
}

// chosenShards holds the flags that select a read side and, optionally, one of its shards.
type chosenShards struct {
	ID    readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
	Shard shardFlag    `sep:"none" placeholder:"NUMBER" help:"Apply to this shard only (default: all shards)."`
}

type listReadSides struct {
	ID readSideFlag `name:"id" sep:"none" placeholder:"ID" help:"Show only this read side."`
}

// Run prints the status of each shard, for all read sides or only the one given with --id.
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

// Run prints the offset of each selected shard.
func (o *readSideOffset) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.GetLatestOffsetResponse
	if len(o.Shard) == 0 {
		if err := c.call(ctx, managerPrefix+"GetLatestOffset", &chiefpb.GetLatestOffsetRequest{ReadSideId: o.ID.value()}, &response); err != nil {
			return err
		}
	} else {
		var one chiefpb.GetLatestOffsetByShardResponse
		if err := c.call(ctx, managerPrefix+"GetLatestOffsetByShard", &chiefpb.GetLatestOffsetByShardRequest{
			ReadSideId:         o.ID.value(),
			ClusterShardNumber: o.Shard[0],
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

// changeReadSide implements the pause, resume, restart and skip subcommands, which differ only in the method they call.
type changeReadSide struct{ chosenShards }

// changeMethods maps each subcommand to its gRPC method. The variant for a single shard has the suffix ByShard.
var changeMethods = map[string]string{"pause": "PauseReadSide", "resume": "ResumeReadSide", "restart": "RestartReadSide", "skip": "SkipOffset"}

// Run sends the pause, resume, restart or skip request for the selected shards.
func (r *changeReadSide) Run(ctx context.Context, p process, c *readSideCommands, line *kong.Context) error {
	command := line.Selected().Name
	method, request := managerPrefix+changeMethods[command], proto.Message(&chiefpb.ReadSideRequest{ReadSideId: r.ID.value()})
	if len(r.Shard) > 0 {
		method += "ByShard"
		request = &chiefpb.ReadSideByShardRequest{ReadSideId: r.ID.value(), ClusterShardNumber: r.Shard[0]}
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

// Run moves a read side to the end of the log, so that it receives only new events.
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

// Run deletes a read side's stored progress, so that compaction stops waiting for it.
func (f *forgetReadSide) Run(ctx context.Context, p process, c *readSideCommands) error {
	var response chiefpb.ForgetReadSideResponse
	if err := c.call(ctx, chiefpb.CompactionService_ForgetReadSide_FullMethodName, &chiefpb.ForgetReadSideRequest{ReadSideId: f.ID.value()}, &response); err != nil {
		return err
	}
	return c.print(p.out, &response, nil)
}

// maxSkipped is the server's cap on the number of skipped events in one response, whatever limit is requested.
const maxSkipped = 1000

// defaultSkipped is the limit that the server applies if the requested limit is 0.
const defaultSkipped = 100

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
	case n == cmp.Or(int(s.Limit), defaultSkipped):
		_, _ = fmt.Fprintf(p.err, "chief: there may be more than these %d events, see --limit\n", n)
	}
	return c.print(p.out, &response, rows)
}

type replaySkipped struct {
	ID readSideFlag `name:"id" sep:"none" required:"" placeholder:"ID" help:"ID of the read side."`
}

// Run redelivers the skipped events, and prints how many were handled and how many failed again.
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

// managerPrefix is the method prefix of Chief of State's gRPC service for managing read sides. We call its methods by
// name, because its generated client is meant only for tests.
const managerPrefix = "/chief_of_state.v1.ReadSideManagerService/"

// callTimeout is the time limit for each request that the "chief readside" command sends to the server. Requests to
// replay events have no limit, because they can take arbitrarily long.
const callTimeout = time.Minute

// call invokes a gRPC method on the running chief serve.
func (c *readSideCommands) call(ctx context.Context, method string, request, response proto.Message) error {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if method == chiefpb.ReadSideService_ReplaySkipped_FullMethodName {
		limited = ctx
	}

	const unimplementedAdvice = "Start chief serve with COS_READ_SIDE_ENABLED=true, and if it has CHIEF_MANAGER_ADDRESS, pass that address with --address"
	return c.withConn(ctx, unimplementedAdvice, func(conn *grpc.ClientConn) error { return conn.Invoke(limited, method, request, response) })
}

// print writes response as JSON if --json is set, and otherwise writes rows as a table whose first row is the header.
// With nil rows, no table is printed.
func (c *readSideCommands) print(w io.Writer, response proto.Message, rows [][]string) error {
	if c.JSON {
		text, err := protojson.MarshalOptions{EmitUnpopulated: true}.Marshal(response)
		if err != nil {
			return err
		}
		var line bytes.Buffer
		if err := json.Compact(&line, text); err != nil { // remove the spaces that protojson adds at random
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
		_, _ = fmt.Fprintln(table, strings.Join(row, "\t")) // Flush reports any write error
	}
	return table.Flush()
}

// printable makes text safe to show in a terminal by replacing unprintable characters with JSON escapes. Otherwise,
// they could act as terminal commands or change the text direction.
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

// age formats a duration briefly, in a single unit, such as "5m" or "3d".
func age(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", max(0, d/time.Second)) // clock skew can make d negative
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}
