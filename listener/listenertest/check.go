package listenertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Model describes a read model in a test database. No listener of it may be running.
type Model struct {
	// New creates the listener as in production, and does not run it. Each call stands for a new process, so it must
	// also create whatever the handler keeps in memory, including a whole model in memory. It is called several times
	// for each event, so open the database outside of it.
	New func() (*listener.Listener, error)
	// Empty deletes everything that the handler writes.
	Empty func(ctx context.Context) error
	// Dump returns the rows of all tables as text, in any order. Leave out the checkpoints, and the columns that may
	// differ after a rebuild, such as generated IDs. For a handler that stores events, such as a saga, return a row for
	// each event.
	Dump func(ctx context.Context) ([]string, error)
	// Repair calls [listener.Repair] for one stream. Leave it nil if you use neither that nor [listener.Verify].
	Repair func(ctx context.Context, l *listener.Listener, stream string) error
}

// Check empties the model and builds it from the sample, first plainly and then under each schedule that the listener's
// Config allows. It returns an error for the first schedule that gives other rows. The error names the schedule and the
// event, shows the rows that differ, and says what to change. The package documentation lists the schedules, and what
// Check cannot find.
//
// Do not run the model's listener during Check, or its writes make a correct handler look wrong. Check can show that
// the model's streams depend on each other, but it cannot prove that they are independent.
//
// The sample consists of the events on the listener's server that Stream, Where and Pick select, whatever Config.From
// is. On $all without Where, it leaves out system streams and checkpoints. The work grows with the square of the
// sample, so it may have at most 200 events and 16 MiB. Check takes at least a second, and about two for 30 events on
// PostgreSQL. It also works in a [testing/synctest] bubble.
//
// The error matches [eventstore.ErrArgument] if nothing can be checked: the sample is empty or too large, no event
// changes the result of Dump, or Empty leaves rows behind. A finding never matches it.
//
// Unless ctx is done, the model is empty afterwards, and its checkpoint is at Config.From.
func Check(ctx context.Context, m Model) error { return check(ctx, m, (*checker).schedules) }

// check implements Check. The last argument supplies the delivery scenarios to try, so that tests can leave some out.
func check(ctx context.Context, m Model, schedules func(*checker) []schedule) error {
	if m.New == nil || m.Empty == nil || m.Dump == nil {
		return fmt.Errorf("listenertest: %w: the Model needs New, Empty and Dump", eventstore.ErrArgument)
	}

	c := &checker{model: m}
	ctx = sagalink.WithMarks(ctx, &c.sagaMarks)
	err := c.restart(ctx) // runs the user's OnInit hook, which may create the tables that we are about to empty
	if err != nil {
		return fmt.Errorf("listenertest: %w", err)
	}

	c.cfg = c.current.cfg
	c.sample, err = readSample(ctx, c.cfg)
	if err == nil {
		err = cmp.Or(c.run(ctx, schedules), c.cleanUp(ctx))
	}

	// If ctx is done, report that as the cause. Keep the first line of err, which says where a handler was hanging.
	if err != nil && ctx.Err() != nil {
		where, _, _ := strings.Cut(err.Error(), "\n")
		err = fmt.Errorf("%w, which has ended the check: %s", ctx.Err(), where)
	}
	if err != nil {
		return fmt.Errorf("listenertest: listener %q: %w", c.cfg.Name, err)
	}
	return nil
}

// checker is the state of one call of Check.
type checker struct {
	sagaMarks sync.Map // the decisions of a saga that had no events, which Model.Empty cannot reach

	model   Model
	cfg     *settings.Settings // the settings of the first listener that Model.New returned
	current *process           // the simulated process that gets the next event
	sample  []event            // the events to test with, in the order of the log

	// These are the results of the reference run, which simulates no faults. All other runs are compared with it.
	events     []event       // in the order they succeeded; one that failed at first may come after later ones
	want       [][]string    // want[n] has the rows after n events
	eventTime  time.Duration // the average time per event
	finishedAt time.Time
}

// run builds the read model once without faults, and then checks that each test scenario gives the same rows.
func (c *checker) run(ctx context.Context, schedules func(*checker) []schedule) error {
	err := c.runPlainly(ctx)
	if err != nil {
		return err
	}

	var first error
	for _, s := range schedules(c) {
		// Once a scenario has failed, run only the one that checks whether the handler depends on the current time.
		if first != nil && s.kind != later {
			continue
		}

		err = c.try(ctx, s)
		// Keep the first error, unless the final scenario shows that the handler depends on the current time. That bug
		// can make any scenario fail, so the earlier error would give misleading advice.
		if first == nil || errors.As(err, new(*finding)) {
			first = err
		}
	}
	return first
}

// runPlainly handles each event once, in order, and records the model's rows after each event. These are the expected
// rows for the later runs, which add crashes, reordering and so on. It returns ErrArgument if comparing rows would be
// meaningless: no event changes them, or the user's cleanup function, Model.Empty, fails to reset them.
func (c *checker) runPlainly(ctx context.Context) error {
	recordRows := func() error {
		rows, err := c.dump(ctx)
		c.want = append(c.want, rows)
		return err
	}

	err := c.startOver(ctx)
	if err != nil {
		return err
	}
	if err := recordRows(); err != nil {
		return err
	}

	start := realTime()
	err = inPasses(c.sample, c.passesFailedEvents(), func(e event) error {
		err := c.current.handleAndSave(ctx, []event{e}, c.checkpointAfter(len(c.events)+1))
		if err != nil {
			return err
		}
		c.events = append(c.events, e)
		return recordRows()
	})
	if err != nil {
		return fmt.Errorf("in a plain run, %w", err)
	}
	c.eventTime = (realTime() - start) / time.Duration(len(c.events))
	c.finishedAt = time.Now()

	isChanged := func(rows []string) bool { return difference(c.want[0], rows) != "" }
	if !slices.ContainsFunc(c.want, isChanged) {
		return fmt.Errorf("%w: none of the %d events changes the result of Model.Dump; "+
			"dump all tables or streams that the handler writes, and append events that change them",
			eventstore.ErrArgument, len(c.events))
	}
	return c.checkEmpty(ctx)
}

// checkEmpty verifies that Model.Empty restores the rows that the model had before the first event.
func (c *checker) checkEmpty(ctx context.Context) error {
	err := c.startOver(ctx)
	if err != nil {
		return err
	}
	rows, err := c.dump(ctx)
	if err != nil {
		return err
	}
	lines := difference(c.want[0], rows)
	if lines != "" {
		return fmt.Errorf("%w: Model.Empty must delete everything that the handler writes, "+
			"but the rows before the first event differ:%s", eventstore.ErrArgument, lines)
	}
	return nil
}

// try runs one test scenario on an empty read model. Its error names the scenario, with advice for a faulty handler.
func (c *checker) try(ctx context.Context, s schedule) error {
	err := c.startOver(ctx)
	if err != nil {
		return err
	}
	err = s.run(ctx)
	switch {
	case errors.As(err, new(*finding)):
		return fmt.Errorf("when %s, %w\n%s", s.when, err, s.advice)
	case err != nil:
		return fmt.Errorf("when %s: %w", s.when, err)
	}
	return nil
}

// startOver simulates the application's first start: it resets the read model and the listener, and calls OnInit.
func (c *checker) startOver(ctx context.Context) error {
	err := c.reset(ctx, eventstore.Start)
	if err != nil {
		return err
	}
	return c.current.callOnInit(ctx)
}

// cleanUp leaves the read model under test empty, with its checkpoint at the listener's configured start. It also
// removes the extra checkpoint that we use to test concurrent transactions, if the store can remove checkpoints.
func (c *checker) cleanUp(ctx context.Context) error {
	err := c.reset(ctx, c.cfg.From)
	if err != nil {
		return fmt.Errorf("clean up: %w", err)
	}
	remover, canRemove := c.current.cfg.Store.(listener.Remover)
	if canRemove && c.overlaps() {
		return remover.Remove(ctx, c.otherPartition())
	}
	return nil
}

// reset empties the read model, replaces the listener with a new one from Model.New, and saves the given checkpoint. It
// does not call the new listener's OnInit.
func (c *checker) reset(ctx context.Context, to eventstore.Checkpoint) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}

	c.sagaMarks.Clear()
	err := c.model.Empty(ctx)
	if err != nil {
		return fmt.Errorf("call Model.Empty: %w", err)
	}
	c.current, err = newProcess(c.model)
	if err != nil {
		return err
	}
	return c.current.save(ctx, to)
}

// restart simulates a restart: it creates a new listener and calls its OnInit, but keeps the rows and the checkpoint.
func (c *checker) restart(ctx context.Context) (err error) {
	c.current, err = newProcess(c.model)
	if err != nil {
		return err
	}
	return c.current.callOnInit(ctx)
}

// awaitNextSecond waits until one second after the first test run finished. If the handler wrongly stores the current
// time, the next run then writes different rows, even if the timestamps are in whole seconds.
func (c *checker) awaitNextSecond(ctx context.Context) error {
	return pause.For(ctx, time.Second-time.Since(c.finishedAt))
}

func (c *checker) dump(ctx context.Context) ([]string, error) {
	rows, err := c.model.Dump(ctx)
	if err != nil {
		return nil, fmt.Errorf("call Model.Dump: %w", err)
	}
	return slices.Clone(rows), nil
}

// expect checks that the read model has the same rows as it had after n events in our first run, which simulated no
// faults. It blames any difference on the handler. The last argument says what just happened, for the error message.
func (c *checker) expect(ctx context.Context, n int, moment string) error {
	rows, err := c.dump(ctx)
	if err != nil {
		return err
	}
	lines := difference(c.want[n], rows)
	if lines != "" {
		return &finding{text: fmt.Sprintf("the rows differ from a plain run %s:%s", moment, lines)}
	}
	return nil
}
