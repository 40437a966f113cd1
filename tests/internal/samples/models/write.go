package models

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// logFile is the name that the server gives its file.
const logFile = "eventstore.db"

// A Database is an empty database for a sample.
type Database struct {
	Model func(*eventstore.Client) Model
	Dump  func(ctx context.Context, dir string) error // writes the content to the sample's directory
	Close func() error
}

// Write writes a sample into dir for each state that the models of open can get into.
func Write(ctx context.Context, dir string, open func(context.Context) (Database, error)) error {
	for i := range states {
		db, err := open(ctx)
		if err != nil {
			return err
		}
		err = errors.Join(states[i].write(ctx, filepath.Join(dir, states[i].name), db), db.Close())
		if err != nil {
			return fmt.Errorf("%s: %w", states[i].name, err)
		}
	}
	return nil
}

func (st *state) write(ctx context.Context, dir string, db Database) error {
	ctx, cancel := context.WithTimeout(ctx, 4*time.Minute) // an instance counts as unhealthy only after two minutes
	defer cancel()
	err := os.Mkdir(dir, 0o750) // a sample that is there stays as it is
	if err != nil {
		return err
	}
	s, err := openService(ctx, dir, &st.cfg, db.Model)
	if err != nil {
		return err
	}
	if !st.fits(s.model) {
		return errors.Join(s.close(), os.RemoveAll(dir))
	}
	s.cfg.Owner = "old"
	s.cfg.LeaseTTL = time.Second // tests wait that long for the memberships and leases of killed instances
	for i, do := range st.steps {
		err = do(ctx, s)
		if err != nil {
			return errors.Join(fmt.Errorf("step %d: %w", i+1, err), s.close())
		}
	}
	err = st.checkStored(ctx, s.model)
	if err != nil {
		return errors.Join(err, s.close())
	}
	// The dump comes first, because the instances give up their memberships and leases in the database when their
	// client closes.
	return errors.Join(db.Dump(ctx, dir), s.close(), samples.Pack(filepath.Join(dir, logFile)))
}

// A step writes a part of a sample.
type step func(ctx context.Context, s *service) error

func rounds(n int) step {
	return func(ctx context.Context, s *service) error { return s.appendRounds(ctx, n) }
}

func appendTo(stream string) step {
	return func(ctx context.Context, s *service) error {
		_, err := s.client.AppendOne(ctx, stream, eventstore.Any, eventstore.EventData{Type: "changed"})
		return err
	}
}

// ageEvents waits until the events are so old that a listener which has not handled them counts as behind.
func ageEvents(context.Context, *service) error {
	time.Sleep(6 * time.Second)
	return nil
}

// partitions sets Config.Partitions for the instances that start later.
func partitions(n int) step {
	return func(_ context.Context, s *service) error {
		s.cfg.Partitions = n
		return nil
	}
}

func start(failing ...string) step {
	return func(ctx context.Context, s *service) error { return s.start(ctx, s.model, failing...) }
}

// startUntil runs an instance that can commit only this many transactions, and waits until it has tried another.
func startUntil(transactions int64) step {
	return func(ctx context.Context, s *service) error {
		var begun atomic.Int64
		check := func() error {
			if begun.Add(1) > transactions {
				return listener.ErrStoreUnavailable
			}
			return nil
		}
		err := s.start(ctx, s.model.(transactional).watched(check))
		if err != nil {
			return err
		}
		return until(ctx, func() error {
			if begun.Load() <= transactions {
				return fmt.Errorf("the instance has begun only %d transactions", begun.Load())
			}
			return nil
		})
	}
}

func stop(_ context.Context, s *service) error { return s.stop() }

func reset(ctx context.Context, s *service) error { return s.reset(ctx) }

// stopServer cuts the running instances off from the event store.
//
//nolint:contextcheck // a server has no context
func stopServer(_ context.Context, s *service) error { return s.server.Close() }

func restartServer(ctx context.Context, s *service) error {
	err := s.close()
	if err != nil {
		return err
	}
	restarted, err := s.reopen(ctx)
	if err != nil {
		return err
	}
	*s = *restarted
	return nil
}

// onFailure sets Config.OnFailure for the instances that start later.
func onFailure(policy listener.Policy) step {
	return func(_ context.Context, s *service) error {
		s.cfg.OnFailure = policy
		return nil
	}
}

func truncate(stream string, before int64) step {
	return func(ctx context.Context, s *service) error { return s.client.TruncateBefore(ctx, stream, before) }
}

// replay calls ReplayFailed with a handler that fails for these events.
func replay(failing ...string) step {
	return func(ctx context.Context, s *service) error {
		l, err := s.model.Listener(s.client, &s.cfg, failing)
		if err != nil {
			return err
		}
		_, err = l.ReplayFailed(ctx)
		return err
	}
}

// moveRecord copies the last record of a stream to the stream of skipped events. It gives the copy a position beyond the end of
// the log, as if it came from a server with a longer one.
func moveRecord(from string) step {
	return func(ctx context.Context, s *service) error {
		record, err := s.client.LastEvent(ctx, from)
		if err != nil {
			return err
		}
		var metadata map[string]any
		err = json.Unmarshal(record.Link.Metadata, &metadata)
		if err != nil {
			return err
		}
		metadata["at"] = "after C:9000000/P:9000000"
		moved := eventstore.EventData{Type: record.Link.Type, Data: record.Link.Data}
		moved.Metadata, err = json.Marshal(metadata)
		if err != nil {
			return err
		}
		_, err = s.client.AppendOne(ctx, listener.SkippedStream(name), eventstore.NoStream, moved)
		return err
	}
}

func await(applied int, want error) step {
	return func(ctx context.Context, s *service) error { return s.await(ctx, applied, want) }
}

func awaitApplied(n int) step {
	return func(ctx context.Context, s *service) error { return s.awaitApplied(ctx, n) }
}

// awaitHeld waits until the last record has this event as the first of its key, together with its error.
func awaitHeld(event string) step {
	return func(ctx context.Context, s *service) error {
		return until(ctx, func() error {
			for f, err := range listener.Failures(ctx, s.client, listener.SkippedStream(name)) {
				hasFailed := nameOf(f.Event.Event) == event && f.Error != ""
				if err != nil || hasFailed {
					return err
				}
			}
			return fmt.Errorf("no key is held from %s on", event)
		})
	}
}

// awaitShares waits until each of two instances has two partitions.
var awaitShares = awaitMembers(`"partitions":\[\d,\d\]`)

// awaitMembers waits until the membership records of two instances match a pattern.
func awaitMembers(pattern string) step {
	return awaitStored(map[string]string{name + "/instance-0": pattern, name + "/instance-1": pattern})
}

// awaitMember waits until the membership record of the only instance matches a pattern.
func awaitMember(pattern string) step {
	return awaitStored(map[string]string{name + "/instance-0": pattern})
}

func awaitStored(patterns map[string]string) step {
	want := state{stored: patterns}
	return func(ctx context.Context, s *service) error {
		return until(ctx, func() error { return want.checkStored(ctx, s.model) })
	}
}

// awaitReport waits until the last report contains a string.
func awaitReport(want string) step {
	return func(ctx context.Context, s *service) error {
		return until(ctx, func() error {
			e, err := s.client.LastEvent(ctx, reportStream)
			if err == nil && !strings.Contains(string(e.Event.Data), want) {
				return fmt.Errorf("the last report is %s, want %s in it", e.Event.Data, want)
			}
			return err
		})
	}
}

var errInterrupted = errors.New("the reset is interrupted")

// failReset calls Reset, and makes its transaction with this number fail. The first one has the number 1.
func failReset(transaction int) step {
	return func(ctx context.Context, s *service) error {
		return interruptReset(ctx, s, transaction, func() error { return errInterrupted })
	}
}

// crashReset is failReset with a panic, after which Reset stores nothing more.
func crashReset(transaction int) step {
	return func(ctx context.Context, s *service) (err error) {
		defer func() {
			if recover() == nil {
				err = errors.Join(errors.New("the reset has not crashed"), err)
			}
		}()
		return interruptReset(ctx, s, transaction, func() error { panic(errInterrupted) })
	}
}

func interruptReset(ctx context.Context, s *service, transaction int, interrupt func() error) error {
	begun := 0
	watched := *s
	watched.model = s.model.(transactional).watched(func() error {
		begun++
		if begun == transaction {
			return interrupt()
		}
		return nil
	})
	err := watched.reset(ctx)
	if !errors.Is(err, errInterrupted) {
		return errors.Join(fmt.Errorf("the reset has ended after %d transactions", begun), err)
	}
	return nil
}
