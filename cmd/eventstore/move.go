package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/move/transfer"
)

// selection has the flags that select streams, besides a category.
type selection struct {
	Stream  []string `sep:"none" placeholder:"NAME" help:"Take this stream. The flag can be repeated."`
	Exclude []string `sep:"none" placeholder:"NAME" help:"Leave out this stream and its groups. With * at its end, all streams that begin like it. The flag can be repeated."`
}

func (s *selection) checkNames(category string) error {
	if scope.OfServer(category + "-") {
		return fmt.Errorf("the server writes the streams of %q by itself, so they are not copied", category)
	}
	for _, name := range s.Stream {
		if name == "" || scope.OfServer(name) {
			return fmt.Errorf("--stream must be a stream that programs write, got %q", name)
		}
	}
	return nil
}

func (s *selection) selected(category string) scope.Selection {
	return scope.Selection{Category: category, Streams: s.Stream, Exclude: s.Exclude}
}

// moveFlags has the flags that export, import and copy share.
type moveFlags struct {
	selection `embed:""`
	output    `embed:""`

	NoGroups bool `help:"Leave out groups and their parked messages."`
	DryRun   bool `help:"Say what would be copied, what cannot be, and why. Write nothing."`
}

func (f *moveFlags) job(category string) transfer.Job {
	return transfer.Job{Select: f.selected(category), Groups: !f.NoGroups, DryRun: f.DryRun}
}

// writeFlags has the flags of the commands that write to a server.
type writeFlags struct {
	Unordered bool     `help:"Write streams side by side. $$all gets another order."`
	Accept    []string `enum:"access,order" placeholder:"WHAT" help:"Go on although users can read more on the target (access), or although it has some events in another order (order)."`
}

func (f *writeFlags) apply(job *transfer.Job) {
	job.Unordered, job.AcceptAccess, job.AcceptOrder = f.Unordered, slices.Contains(f.Accept, "access"), slices.Contains(f.Accept, "order")
}

// done confirms a run that has written without an error, such as "Copied 3 events of 1 stream to host:2113".
func (f *moveFlags) done(std streams, r *transfer.Report, err error, verb, to string) {
	if err == nil && !f.DryRun {
		std.done("%s %s of %s to %s", verb, counted(r.Events, "event"), counted(int64(r.Streams), "stream"), to)
	}
}

// print prints the result of a run that has ended with err. A run that was cut short has none.
func (f *moveFlags) print(std streams, r *transfer.Report, err error) error {
	if err != nil && (!f.DryRun || len(r.Errors) == 0) {
		return err
	}
	return errors.Join(err, printRows(f.output, std, struct {
		Streams int   `json:"streams"`
		Deleted int   `json:"deleted"`
		Events  int64 `json:"events"`
		Present int64 `json:"present"`
		Fillers int64 `json:"fillers"`
		Groups  int   `json:"groups"`
		Failed  int   `json:"failed"`
		DryRun  bool  `json:"dryRun"`
	}{r.Streams, r.Deleted, r.Events, r.Present, r.Fillers, r.Groups, len(r.Errors), f.DryRun}))
}

// mover runs a job, and tells the user about it on the standard error.
type mover struct {
	std streams

	mu       sync.Mutex
	progress bool // the last line of the terminal shows the progress
	said     map[string]bool
}

// say prints a line, unless it has printed the same before.
func (m *mover) say(format string, args ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clear()
	if text := printable(fmt.Sprintf(format, args...)); !m.said[text] {
		m.said[text] = true
		_, _ = fmt.Fprintln(m.std.err, text)
	}
}

// clear removes the progress from a terminal. The caller holds the lock.
func (m *mover) clear() {
	if m.progress {
		m.progress = false
		_, _ = fmt.Fprint(m.std.err, "\r\x1b[K")
	}
}

// run runs a job. It prints notes, the progress, and each stream or group that is not copied.
func (m *mover) run(ctx context.Context, job transfer.Job) (transfer.Report, error) {
	m.said, job.Progress = make(map[string]bool), new(transfer.Progress)
	sayNotes := func(r *transfer.Report) {
		for _, note := range r.Notes {
			m.say("Note: %s.", note)
		}
	}
	job.OnPlan = func(r transfer.Report) {
		if sayNotes(&r); !job.DryRun && (m.std.errTerminal || r.Fillers > 0) && (len(r.Errors) == 0 || job.InUse) {
			m.say("Copying %s of %s, with %s for the numbers of deleted events.",
				counted(r.Events, "event"), counted(int64(r.Streams), "stream"), counted(r.Fillers, "filler"))
		}
	}
	showing, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { m.show(showing, job.Progress) })
	r, err := transfer.Run(ctx, job)
	stop()
	running.Wait()
	m.clear()
	sayNotes(&r)
	for _, failed := range r.Errors {
		printError(m.std.err, failed)
	}
	switch groups := len(r.Errors) - r.Failed - r.Refused; {
	case err == nil:
	case errors.Is(err, transfer.ErrNothing) && job.Select.Category != "":
		err = fmt.Errorf("%w: the source has no stream that begins with %q; for a single stream, use --stream NAME", err, job.Select.Category+"-")
	case errors.Is(err, transfer.ErrNothing) && len(job.Select.Streams) == 0:
		err = fmt.Errorf("%w: the source has no streams, or all of them are excluded", err)
	case errors.Is(err, transfer.ErrNothing):
		err = fmt.Errorf("%w: the source has no such stream; see eventstore streams list", err)
	case errors.Is(errors.Join(r.Errors...), transfer.ErrMoreReadable):
		err = fmt.Errorf("%w: correct the target, or pass --accept access", err)
	case r.Refused > 0:
	case errors.Is(err, transfer.ErrRefused), job.DryRun && len(r.Errors) > 0:
		err = fmt.Errorf("%w: %s and %s cannot be copied; correct that, or leave them out with --exclude NAME",
			transfer.ErrRefused, counted(int64(r.Failed), "stream"), counted(int64(groups), "group"))
	case errors.Is(err, transfer.ErrIncomplete) && job.InUse:
		err = fmt.Errorf("%w: %d of %d streams were not copied", err, r.Failed, r.Failed+r.Streams)
	case errors.Is(err, transfer.ErrIncomplete):
		err = fmt.Errorf("%w: it has stopped at %s and %s; correct that, and repeat the command",
			err, counted(int64(r.Failed), "stream"), counted(int64(groups), "group"))
	case ctx.Err() != nil:
		err = fmt.Errorf("%w before the copy was complete: repeat the command", errInterrupted)
	case job.Progress.Step() != nil && job.Progress.Step().Name == "copying":
		err = fmt.Errorf("the copy is not complete; repeat the command: %w", err)
	}
	return r, err
}

// show prints the progress until ctx ends: each second on a terminal, and otherwise a line every ten seconds.
func (m *mover) show(ctx context.Context, progress *transfer.Progress) {
	every, format := 10*time.Second, "%s\n"
	if m.std.errTerminal {
		every, format = time.Second, "\r%s\x1b[K"
	}
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-ticker.C:
			m.mu.Lock()
			if step := progress.Step(); step != nil && step.Name != "" {
				_, _ = fmt.Fprintf(m.std.err, format, describeStep(step, now))
				m.progress = m.std.errTerminal
			} else {
				m.clear()
			}
			m.mu.Unlock()
		}
	}
}

func describeStep(s *transfer.Step, now time.Time) string {
	events, done, total := s.Events.Load(), float64(s.Done.Load()), float64(s.Total.Load())
	took := max(now.Sub(s.Began), time.Millisecond)
	text := fmt.Sprintf("%s: %d events, %.0f a second", s.Name, events, float64(events)/took.Seconds())
	if done > 0 && done <= total {
		left := time.Duration(float64(took) * (total - done) / done)
		text += fmt.Sprintf(", %.0f %%, %v left", 100*done/total, left.Round(time.Second))
	}
	return text
}
