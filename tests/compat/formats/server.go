package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// The names of what the log of the sample has.
const (
	checkpointPrefix = "checkpoint-"
	groupStream      = "orders"
	parkedOfListener = "failed"
)

// The samples are written at the first time and opened at the second, two days later.
var (
	written = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	opened  = written.Add(48 * time.Hour)
)

// running is a server with a client, which has the rights of the administrator.
type running struct {
	server *server.Server
	client *eventstore.Client
	admin  *admin.Admin
}

// start starts a server on a folder that has the log of a sample, or will have it. Only killed servers have no
// projections: they may have written an event and not the links to it.
func start(ctx context.Context, folder, sample string, now func() time.Time) (*running, error) {
	r := &running{}
	var err error
	if r.server, err = server.Start(server.Config{DB: folder, Projections: sample != "killed" && sample != "unfinished", Now: now}); err != nil {
		return nil, err
	}
	login := eventstore.WithCredentials("admin", "changeit")
	if r.client, err = eventstore.Connect(ctx, r.server.URL(), login); err != nil {
		return nil, errors.Join(err, r.server.Close())
	}
	if r.admin, err = admin.New(r.server.HTTPURL(), login); err != nil {
		return nil, errors.Join(err, r.close())
	}
	return r, nil
}

func (r *running) close() error { return errors.Join(r.client.Close(), r.server.Close()) }

// A step writes a part of a sample.
type step func(ctx context.Context, r *running) error

// record starts a server on a new folder and closes it after the steps. Each event is a second later than the one
// before.
func record(ctx context.Context, folder string, steps ...step) (err error) {
	var seconds atomic.Int64
	r, err := start(ctx, folder, filepath.Base(folder), func() time.Time { return written.Add(time.Duration(seconds.Add(1)) * time.Second) })
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	for i, do := range steps {
		if err := do(ctx, r); err != nil {
			return fmt.Errorf("step %d: %w", i+1, err)
		}
	}
	return r.server.WaitForProjections(ctx)
}

// writeServer writes a log with all that a server stores.
func writeServer(ctx context.Context, folder string, all []samples.Checkpoint) error {
	steps := append(streams(), users, groups, listeners, func(ctx context.Context, r *running) error {
		store := listener.StreamStore(r.client, checkpointPrefix)
		if err := samples.Save(ctx, store, all); err != nil {
			return err
		}
		return samples.Lease(ctx, store.(listener.Leaser), all)
	})
	if err := record(ctx, folder, steps...); err != nil {
		return err
	}
	return writeExpected(ctx, folder)
}

// writeScavenged writes a log from which a scavenge has removed what nobody can read.
func writeScavenged(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	err := record(ctx, folder, append(streams(), func(ctx context.Context, r *running) error {
		_, err := r.client.Scavenge(ctx)
		return err
	}, add("account-1", 2, event("closed", `{"after":"the scavenge"}`)))...)
	if err != nil {
		return err
	}
	return writeExpected(ctx, folder)
}

// streams writes streams of every kind.
func streams() []step {
	binary := eventstore.EventData{Type: "scanned", Data: []byte("\x00\x01\xfe\xff"), Metadata: []byte("\xff\x00")}
	large := eventstore.EventData{Type: "imported", Data: []byte(strings.Repeat("0123456789abcdef", 300))}
	return []step{
		add("account-1", eventstore.NoStream, event("opened", `{"owner":"Ada"}`), event("paid", `{"amount":12.5}`)),
		add("account-1", 1, event("paid", `{"amount":-3}`)),
		add("account-2", eventstore.Any, binary, eventstore.EventData{Type: "empty"}, large),
		add("Übersicht/%2f \"A: B\"", eventstore.Any, event("noted", `"odd name"`)),
		setMetadata("account-1", eventstore.StreamMetadata{
			ACL: &eventstore.ACL{Read: []string{eventstore.RoleAll}, Write: []string{"tellers", eventstore.RoleAdmins}}, CacheControl: time.Minute,
			Custom: map[string]json.RawMessage{"currency": json.RawMessage(`"EUR"`)},
		}),
		// Links: to an event, to one that does not exist, and to one of a deleted stream.
		add("links", eventstore.Any, link("1@account-1"), link("7@account-1"), link("0@deleted-hard")),
		// What is not readable any more.
		add("few-1", eventstore.Any, event("a", "1"), event("b", "2"), event("c", "3"), event("d", "4")),
		setMetadata("few-1", eventstore.StreamMetadata{MaxCount: 2}),
		add("truncated-1", eventstore.Any, event("a", "1"), event("b", "2"), event("c", "3")),
		func(ctx context.Context, r *running) error { return r.client.TruncateBefore(ctx, "truncated-1", 2) },
		add("old-1", eventstore.Any, event("a", "1"), event("b", "2")),
		setMetadata("old-1", eventstore.StreamMetadata{MaxAge: 24 * time.Hour}),
		add("deleted-soft", eventstore.Any, event("a", "1"), event("b", "2")),
		remove("deleted-soft", (*eventstore.Client).Delete),
		add("deleted-again", eventstore.Any, event("a", "1"), event("b", "2")),
		remove("deleted-again", (*eventstore.Client).Delete),
		add("deleted-again", eventstore.Any, event("c", "3")),
		add("deleted-hard", eventstore.Any, event("a", "1")),
		remove("deleted-hard", (*eventstore.Client).HardDelete),
		transactions,
		func(ctx context.Context, r *running) error {
			return r.client.SetSystemSettings(ctx, eventstore.SystemSettings{UserStreams: &eventstore.ACL{
				Read: []string{eventstore.RoleAll}, Write: []string{eventstore.RoleAll}, Delete: []string{eventstore.RoleAdmins},
				MetaRead: []string{eventstore.RoleAll}, MetaWrite: []string{eventstore.RoleAdmins},
			}})
		},
	}
}

// transactions commits one and leaves another open, whose events nobody sees.
func transactions(ctx context.Context, r *running) error {
	for _, committed := range []bool{true, false} {
		tx, err := r.client.StartTransaction(ctx, "transfer-1", eventstore.Any)
		if err != nil {
			return err
		}
		err = errors.Join(tx.Write(ctx, events(event("taken", "1"))), tx.Write(ctx, events(event("given", "1"), event("noted", "2"))))
		if err == nil && committed {
			_, err = tx.Commit(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func users(ctx context.Context, r *running) error {
	return errors.Join(
		r.admin.CreateUser(ctx, admin.NewUser{Login: "ada", FullName: "Ada", Groups: []string{"tellers"}, Password: "first"}),
		r.admin.ChangePassword(ctx, "ada", "first", "second"),
		r.admin.CreateUser(ctx, admin.NewUser{Login: "bob", FullName: "Bob", Groups: []string{}, Password: "first"}),
		r.admin.DisableUser(ctx, "bob"),
		r.admin.CreateUser(ctx, admin.NewUser{Login: "eve", FullName: "Eve", Groups: []string{}, Password: "first"}),
		r.admin.DeleteUser(ctx, "eve"),
	)
}

// groups makes two groups. One has a checkpoint behind event 5, and events 4 and 5 are parked.
func groups(ctx context.Context, r *running) error {
	for n := range 9 {
		if err := add(groupStream, eventstore.Any, event("placed", fmt.Sprint(n)))(ctx, r); err != nil {
			return err
		}
	}
	other := persistent.DefaultSettings()
	other.From, other.RawLinks, other.Strategy, other.ExtraStatistics = eventstore.At(3), true, persistent.StrategyPinned, true
	other.MessageTimeout, other.MaxRetries, other.MaxSubscribers = persistent.Never, 3, 2
	quick := persistent.DefaultSettings()
	quick.CheckpointMin, quick.CheckpointMax = 1, 1
	if err := errors.Join(
		persistent.Create(ctx, r.client, groupStream, "other", other),
		persistent.Create(ctx, r.client, groupStream, "billing", quick),
	); err != nil {
		return err
	}
	g, err := persistent.Join(ctx, r.client, persistent.Config{Stream: groupStream, Group: "billing", Window: 1})
	if err != nil {
		return err
	}
	for n := range 6 {
		m, err := g.Recv(ctx)
		if err == nil && n < 4 {
			err = g.Ack(ctx, m)
		} else if err == nil {
			err = g.Nack(ctx, persistent.ActionPark, "it is odd", m)
		}
		if err != nil {
			return errors.Join(err, g.Close())
		}
	}
	return errors.Join(
		waitFor(ctx, r, "$persistentsubscription-orders::billing-checkpoint", func(e *eventstore.Event) bool { return string(e.Data) == "5" }),
		waitFor(ctx, r, admin.ParkedStream(groupStream, "billing"), func(e *eventstore.Event) bool { return e.Number == 1 }),
		g.Close(),
	)
}

// waitFor waits until a stream has an event.
func waitFor(ctx context.Context, r *running, stream string, is func(*eventstore.Event) bool) error {
	s, err := subscription.Open(ctx, r.client, subscription.Config{Stream: stream, RawLinks: true})
	if err != nil {
		return err
	}
	for {
		e, err := s.Recv(ctx)
		if err != nil || is(e.Original()) {
			return errors.Join(err, s.Close())
		}
	}
}

// listeners park an event in a stream, and skip another.
func listeners(ctx context.Context, r *running) error {
	for name, policy := range map[string]listener.Policy{
		"parks": listener.RetryThenPark(1, parkedOfListener), "skips": listener.RetryThenSkip(0),
	} {
		var l *listener.Listener
		l, err := listener.New(r.client, listener.Config{
			Name: name, Stream: "account-1", OnFailure: policy,
			Backoff:    func() backoff.BackOff { return &backoff.ZeroBackOff{} },
			OnCaughtUp: func(context.Context) { l.Stop() },
		}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 1 {
				return errors.New("it is odd")
			}
			return nil
		})
		if err != nil {
			return err
		}
		if err := l.Run(ctx); err != nil {
			return err
		}
	}
	return nil
}

func event(eventType, data string) eventstore.EventData {
	return eventstore.EventData{Type: eventType, JSON: true, Data: []byte(data), Metadata: []byte(`{"by":"formats"}`)}
}

func link(to string) eventstore.EventData { return eventstore.EventData{Type: "$>", Data: []byte(to)} }

func events(all ...eventstore.EventData) []eventstore.EventData { return all }

func add(stream string, expected eventstore.ExpectedVersion, all ...eventstore.EventData) step {
	return func(ctx context.Context, r *running) error {
		all[0].ID = idOf(stream, all[0])
		_, err := r.client.Append(ctx, stream, expected, all)
		return err
	}
}

// idOf returns the id of an event that is the first of a write, by which a test can write it again.
func idOf(stream string, e eventstore.EventData) uuid.UUID {
	return uuid.NewSHA1(uuid.NameSpaceOID, []byte(stream+"\n"+e.Type+"\n"+string(e.Data)))
}

func setMetadata(stream string, m eventstore.StreamMetadata) step {
	return func(ctx context.Context, r *running) error {
		_, err := r.client.SetMetadata(ctx, stream, eventstore.Any, m)
		return err
	}
}

type removal func(c *eventstore.Client, ctx context.Context, stream string, expected eventstore.ExpectedVersion, opts ...eventstore.CallOption) (eventstore.WriteResult, error)

func remove(stream string, how removal) step {
	return func(ctx context.Context, r *running) error {
		_, err := how(r.client, ctx, stream, eventstore.Any)
		return err
	}
}

func writeKilled(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	if err := killInMidWrite(ctx, folder); err != nil {
		return err
	}
	return writeExpected(ctx, folder)
}

func writeUnfinished(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	if err := killInLargeAppend(ctx, folder); err != nil {
		return err
	}
	return writeExpected(ctx, folder)
}

// logFile is the name that the server gives its file.
func logFile(folder string) string { return filepath.Join(folder, "eventstore.db") }
