package transfer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
)

func (s side) createGroup(stream, name string, from eventstore.Checkpoint) {
	s.T.Helper()
	settings := persistent.DefaultSettings()
	settings.From, settings.CheckpointMin, settings.CheckpointMax, settings.MaxRetries = from, 1, 1, 7
	settings.RawLinks = stream == eventstore.AllStreams
	require.NoError(s.T, persistent.Create(s.T.Context(), s.Client, stream, name, settings))
}

// consume acknowledges the messages of a group until none comes, and returns them as NUMBER@STREAM.
func (s side) consume(stream, name string) (got []string) {
	s.T.Helper()
	sub, err := persistent.Join(s.T.Context(), s.Client, persistent.Config{Stream: stream, Group: name})
	require.NoError(s.T, err)
	defer func() { require.NoError(s.T, sub.Close()) }()
	ctx, cancel := context.WithTimeout(s.T.Context(), 3*time.Second)
	defer cancel()
	for {
		m, err := sub.Recv(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			return got
		}
		require.NoError(s.T, err)
		if m.Event != nil && m.Event.Type == "added" {
			got = append(got, fmt.Sprintf("%d@%s", m.Event.Number, m.Event.Stream))
		}
		require.NoError(s.T, m.Ack(ctx))
	}
}

// records is an export file.
type records []transfer.Record

func (file *records) read(_ context.Context, _ *streamcopy.Step, f func(*transfer.Record) error) error {
	for _, r := range *file {
		if err := f(&r); err != nil {
			return err
		}
	}
	return nil
}

func exported(t *testing.T, from side) (file records) {
	t.Helper()
	j := job(from, from)
	j.To = transfer.ToFile(func(r *transfer.Record) error { file = append(file, *r); return nil }, file.read)
	run(t, j)
	return file
}

func (file records) source() transfer.Source { return transfer.FromFile(file.read) }

// throughFile copies with an export and an import.
func throughFile(t *testing.T, to, from side) streamcopy.Report {
	t.Helper()
	j := job(to, from)
	j.From = exported(t, from).source()
	return run(t, j)
}

type mover func(t *testing.T, to, from side) streamcopy.Report

// eachWay runs a test in virtual time, with a copy and with a file.
func eachWay(t *testing.T, test func(t *testing.T, move mover)) {
	t.Helper()
	for name, move := range map[string]mover{
		"file": throughFile, "copy": func(t *testing.T, to, from side) streamcopy.Report { return run(t, job(to, from)) },
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, move) }) })
	}
}

func TestALargeGroupContinuesOnFurtherLines(t *testing.T) {
	testenv.FullLaneOnly(t)
	withTwo(t, func(t *testing.T, to, from side) {
		from = from.overGRPC()
		for i := range 190 {
			from.Add(fmt.Sprint("$", strings.Repeat("n", 30_000), i)) // projections leave these out
		}
		from.createGroup(eventstore.AllStreams, "g", eventstore.End)
		from.Add("a-1")
		file := exported(t, from)
		more := slices.IndexFunc(file, func(r transfer.Record) bool { return r.More != nil })
		require.Positive(t, more)
		j := job(to, from)
		j.From = slices.Delete(slices.Clone(file), more, more+1).source()
		_, err := transfer.Run(t.Context(), j)
		require.ErrorContains(t, err, "lines were removed")
		j = job(to, from)
		j.From = file.source()
		run(t, j)
		require.Equal(t, []string{"0@a-1"}, to.consume(eventstore.AllStreams, "g"))
	})
}

func TestGroupsContinueWhereTheyWere(t *testing.T) {
	for _, move := range []func(t *testing.T, to, from side) streamcopy.Report{
		throughFile, func(t *testing.T, to, from side) streamcopy.Report { return run(t, job(to, from)) },
	} {
		withTwo(t, func(t *testing.T, to, from side) {
			from = from.overGRPC()
			streams := []string{"a-1", "$ce-a", "$et-added", eventstore.AllStreams}
			from.Add("a-9", "a-9", "a-1", "a-1", "a-2")
			from.Must(from.HardDelete(t.Context(), "a-9", eventstore.Any)) // so $ce-a has other numbers in the copy
			synctest.Wait()
			for _, stream := range streams {
				from.createGroup(stream, "running", eventstore.Start)
				from.createGroup(stream, "late", eventstore.End)
			}
			move(t, to, from) // the second run moves the beginning of the groups
			from.Add("a-2")
			for _, stream := range streams {
				require.NotEmpty(t, from.consume(stream, "running"))
			}
			from.Add("a-1")
			require.Equal(t, 8, move(t, to, from).Groups)
			for _, stream := range streams {
				require.Equal(t, []string{"2@a-1"}, to.consume(stream, "running"), stream)
				require.Equal(t, from.consume(stream, "late"), to.consume(stream, "late"), stream)
			}
			g, err := to.Server.Admin(t).Group(t.Context(), "a-1", "running")
			require.NoError(t, err)
			require.Equal(t, 7, g.Settings.MaxRetries)
		})
	}
}

func TestAGroupKeepsItsParkedMessages(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		from.createGroup("a-1", "g", eventstore.Start)
		sub, err := persistent.Join(t.Context(), from.Client, persistent.Config{Stream: "a-1", Group: "g"})
		require.NoError(t, err)
		m, err := sub.Recv(t.Context())
		require.NoError(t, err)
		require.NoError(t, m.Nack(t.Context(), persistent.ActionPark, "no stock"))
		time.Sleep(3 * time.Second)
		require.NoError(t, sub.Close())
		j := job(to, from)
		j.Select.Category = "a"
		run(t, j)
		require.Equal(t, from.Shown(admin.ParkedStream("a-1", "g")), to.Shown(admin.ParkedStream("a-1", "g")))
		require.NoError(t, to.Server.Admin(t).ReplayParked(t.Context(), "a-1", "g"))
		require.Contains(t, to.consume("a-1", "g"), "0@a-1")
	})
}

func TestEachFilteredGroupIsNamed(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from = from.overGRPC()
		from.Add("a-1")
		from.createGroup("a-1", "plain", eventstore.Start)
		names, filtered := []string{"a", "b", "c", "d"}, persistent.DefaultSettings()
		filtered.Where = eventstore.EventTypePrefix("added")
		for _, name := range names {
			require.NoError(t, persistent.Create(t.Context(), from.Client, eventstore.AllStreams, name, filtered))
		}
		dry := job(to, from)
		dry.DryRun = true
		for _, r := range []streamcopy.Report{run(t, dry), throughFile(t, to, from)} {
			require.GreaterOrEqual(t, len(r.Notes), len(names))
			for i, name := range names {
				require.Contains(t, r.Notes[i], fmt.Sprintf(`group %q of $all has a server-side filter (type prefix "added")`, name))
			}
		}
		copied, err := groupconfig.Find(t.Context(), to.Client, eventstore.AllStreams, "a")
		require.NoError(t, err)
		require.Equal(t, &groupconfig.Filter{ByType: true, Prefixes: []string{"added"}}, copied.Filter)
	})
}

func TestAGroupOnAllNeedsGRPC(t *testing.T) {
	withTwo(t, func(t *testing.T, grpc, tcp side) {
		grpc.Add("a-1")
		grpc.createGroup(eventstore.AllStreams, "g", eventstore.Start)
		r, err := transfer.Run(t.Context(), job(tcp, grpc))
		require.ErrorIs(t, err, streamcopy.ErrRefused)
		require.ErrorContains(t, errors.Join(r.Errors...), "requires gRPC")
	})
}

// Each checkpoint of the source is translated. The reader then gets the events that it would have got from the source.
func TestATranslatedCheckpointLosesNoEvent(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-9", "a-1", "b-1", "a-2", "a-1", "b-1")
		for _, target := range []string{"1@b-1", "0@b-1", "0@a-1"} {
			from.Must(from.AppendOne(t.Context(), "a-3", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte(target)}))
		}
		from.Add("a-2")
		from.Must(from.HardDelete(t.Context(), "a-9", eventstore.Any))
		end := from.Position()
		translate := func(to side, stream string, at eventstore.Checkpoint) (transfer.Translation, error) {
			return transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, stream, at)
		}
		_, err := translate(to, eventstore.AllStreams, end)
		require.ErrorContains(t, err, "finish the copy")
		run(t, job(to, from))
		synctest.Wait()
		for e, err := range from.ReadStream(t.Context(), "$ce-a", eventstore.Start) {
			require.NoError(t, err)
			translated, err := translate(to, "$ce-a", e.Checkpoint())
			require.NoError(t, err)
			require.Zero(t, translated.Repeated)
			require.Equal(t, from.log("$ce-a", e.Checkpoint()), to.log("$ce-a", translated.Checkpoint), e.Checkpoint())
		}
		ids := from.Written()
		for e, err := range from.ReadAll(t.Context(), eventstore.Start, eventstore.EventTypePrefix("added")) {
			require.NoError(t, err)
			translated, err := translate(to, eventstore.AllStreams, e.Checkpoint())
			require.NoError(t, err)
			ids = ids[1:]
			got := []string{}
			for r, err := range to.ReadAll(t.Context(), translated.Checkpoint, eventstore.EventTypePrefix("added")) {
				require.NoError(t, err)
				got = append(got, r.Event.ID.String())
			}
			require.Equal(t, ids, got)
		}
		_, err = translate(to, "$ce-a", eventstore.After(99))
		require.ErrorContains(t, err, "beyond the end")
	})
}

func TestATranslatedCheckpointOfAnotherOrderRepeatsEvents(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "b-1")
		handled := from.Position()
		from.Add("a-1")
		for _, name := range []string{"a-1", "b-1"} {
			j := job(to, from)
			j.Select.Streams = []string{name}
			run(t, j)
		}
		translated, err := transfer.Translate(t.Context(), to.End(), from.End(), scope.Selection{}, eventstore.AllStreams, handled)
		require.NoError(t, err)
		require.Equal(t, int64(1), translated.Repeated)
		next, err := to.ReadPage(t.Context(), eventstore.AllStreams, translated.Checkpoint, 99, eventstore.EventTypePrefix("added"))
		require.NoError(t, err)
		require.Equal(t, int64(1), next.Events[0].Event.Number)
	})
}
