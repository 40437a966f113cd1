package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// The files beside a log that say what a server finds in it.
const (
	logText     = "log.txt"     // the events of $all
	streamsText = "streams.txt" // what reads of each stream return, users, groups and failures
)

// writeExpected writes these files and packs the log.
func writeExpected(ctx context.Context, folder string) error {
	err := onCopy(ctx, folder, func(ctx context.Context, r *running) error {
		for name, describe := range map[string]func(context.Context, *running) (string, error){logText: describeLog, streamsText: describeStreams} {
			text, err := describe(ctx, r)
			if err != nil {
				return err
			}
			if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return samples.Pack(logFile(folder))
}

// onCopy starts a server on a copy of a log.
func onCopy(ctx context.Context, folder string, do step) error {
	dir, err := os.MkdirTemp("", "log")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if err := copyLog(folder, dir); err != nil {
		return err
	}
	r, err := start(ctx, dir, filepath.Base(folder), func() time.Time { return opened })
	if err != nil {
		return err
	}
	return errors.Join(do(ctx, r), r.close())
}

func copyLog(from, to string) error {
	b, err := os.ReadFile(logFile(from))
	if err != nil {
		return err
	}
	return os.WriteFile(logFile(to), b, 0o600) // #nosec G703 -- of a sample
}

// describeLog returns a line for each event of $all.
func describeLog(ctx context.Context, r *running) (string, error) {
	var b strings.Builder
	for e, err := range r.client.ReadAll(ctx, eventstore.Start, eventstore.RawLinks()) {
		if err != nil {
			return "", err
		}
		if isNewCheckpoint(e.Original()) {
			continue
		}
		_, _ = fmt.Fprintf(&b, "%v %s %v %s\n", e.Position, line(e.Original()), e.Original().ID, e.Original().Created.UTC().Format(time.RFC3339Nano))
	}
	return b.String(), nil
}

// isNewCheckpoint reports whether an event is a checkpoint of a group that is not part of the sample. A filtered group on
// $all writes one at some time after the server has started.
func isNewCheckpoint(e *eventstore.Event) bool {
	return e.Type == "SubscriptionCheckpoint" && e.Created.Equal(opened)
}

// line describes an event.
func line(e *eventstore.Event) string {
	if e == nil {
		return "nothing"
	}
	data := strconv.Quote(string(e.Data))
	if len(e.Data) > 2000 {
		data = fmt.Sprintf("%d bytes, SHA-256 %x", len(e.Data), sha256.Sum256(e.Data))
	}
	return fmt.Sprintf("%d@%q %q json=%v data=%s metadata=%q", e.Number, e.Stream, e.Type, e.JSON, data, e.Metadata)
}

// describeStreams returns what reads of the streams in the log return, and what is stored of users, groups and
// failures.
func describeStreams(ctx context.Context, r *running) (string, error) {
	var names []string
	for e, err := range r.client.ReadAll(ctx, eventstore.Start, eventstore.RawLinks()) {
		if err != nil {
			return "", err
		}
		if !slices.Contains(names, e.Original().Stream) {
			names = append(names, e.Original().Stream)
		}
	}
	slices.Sort(names)
	var b strings.Builder
	for _, name := range names {
		describeStream(ctx, &b, r.client, name)
	}
	err := errors.Join(describeUsers(ctx, &b, r), describeGroups(ctx, &b, r), describeFailures(ctx, &b, r))
	return b.String(), err
}

func describeStream(ctx context.Context, b *strings.Builder, c *eventstore.Client, name string) {
	_, _ = fmt.Fprintf(b, "%q\n", name)
	for e, err := range c.ReadStream(ctx, name, eventstore.Start) {
		switch {
		case errors.Is(err, eventstore.ErrStreamDeleted):
			_, _ = fmt.Fprintln(b, "  deleted")
		case errors.Is(err, eventstore.ErrStreamNotFound):
			_, _ = fmt.Fprintln(b, "  not found")
		case err != nil:
			_, _ = fmt.Fprintln(b, "  error:", err)
		case isNewCheckpoint(e.Original()):
		case e.Link != nil:
			_, _ = fmt.Fprintf(b, "  %d -> %s\n", e.Link.Number, line(e.Event))
		default:
			_, _ = fmt.Fprintf(b, "  %s\n", line(e.Event))
		}
	}
	if strings.HasPrefix(name, "$$") {
		return
	}
	if m, err := c.Metadata(ctx, name); err == nil && m.Version != eventstore.NoStream {
		_, _ = fmt.Fprintf(b, "  metadata %v: %s\n", m.Version, m.Raw)
	}
}

func describeUsers(ctx context.Context, b *strings.Builder, r *running) error {
	users, err := r.admin.Users(ctx)
	for _, u := range users {
		_, _ = fmt.Fprintf(b, "user %q %q groups=%q disabled=%v\n", u.Login, u.FullName, u.Groups, u.Disabled)
	}
	return err
}

func describeGroups(ctx context.Context, b *strings.Builder, r *running) error {
	groups, err := r.admin.Groups(ctx)
	if err != nil {
		return err
	}
	slices.SortFunc(groups, func(a, b admin.Group) int { return strings.Compare(a.Stream+"::"+a.Name, b.Stream+"::"+b.Name) })
	for _, listed := range groups {
		g, err := r.admin.Group(ctx, listed.Stream, listed.Name)
		if err != nil {
			return err
		}
		s := g.Settings
		_, _ = fmt.Fprintf(b, "group %q of %q links=%v from=%d timeout=%v statistics=%v retries=%d live=%d buffer=%d batch=%d checkpoint=%v,%d,%d subscribers=%d %s\n",
			g.Name, g.Stream, s.ResolveLinks, s.StartFrom, s.MessageTimeout, s.ExtraStatistics, s.MaxRetries, s.LiveBuffer, s.Buffer, s.ReadBatch,
			s.CheckpointAfter, s.MinCheckpoint, s.MaxCheckpoint, s.MaxSubscribers, s.Strategy)
		parked, err := r.admin.Parked(ctx, g.Stream, g.Name, 10)
		if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
			return err
		}
		for _, p := range parked {
			_, _ = fmt.Fprintf(b, "  parked %d@%q %q reason=%q\n", p.EventNumber, p.Stream, p.EventType, p.Reason)
		}
	}
	return nil
}

func describeFailures(ctx context.Context, b *strings.Builder, r *running) error {
	for _, stream := range []string{parkedOfListener, listener.SkippedStream("skips")} {
		for f, err := range listener.Failures(ctx, r.client, stream) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				break
			}
			if err != nil {
				return err
			}
			_, _ = fmt.Fprintf(b, "failure in %q of %q: %d@%q after %d attempts: %s: %s\n", stream, f.Listener, f.Number, f.Stream, f.Attempts, f.Error, line(f.Event.Event))
		}
	}
	return nil
}
