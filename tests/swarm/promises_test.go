package swarm

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// This file calls the methods of a listener, and checks what their doc comments promise.

// mayEndWith reports whether the comment of Run lists this result.
func (p *process) mayEndWith(err error) bool {
	switch {
	case errors.Is(err, es.ErrHistoryChanged): // no run restores a server
		return false
	case errors.Is(err, subscription.ErrTruncated):
		return !p.cfg.AllowTruncated && p.oracle.acceptGap(err)
	case p.life.Err() != nil, p.wasStopped.Load(): // the last save can fail
		return true
	case errors.As(err, new(*listener.HandlerError)):
		return p.has("stop")
	case errors.Is(err, es.ErrArgument): // a newer release has partitions
		return p.cfg.Partitions == 0 && p.isSplit.Load()
	case errors.Is(err, errDatabase): // the checkpoint cannot be loaded at the start
		return p.has("noLeases")
	}
	return p.uses("maxAttempts") && es.Retryable(err) && p.mayBeStarting()
}

// mayBeStarting reports whether the last subscription can have been a first one, and not that of a standby.
func (p *process) mayBeStarting() bool {
	mayBeFirst := p.runs > 1 || p.listener.Status().Handled == 0
	startsAlone := mayBeFirst && !p.wasStandby.Load()
	return startsAlone || p.cfg.Partitions > 0
}

func (p *process) catchUp(ctx context.Context) error {
	return p.confirmAll("CatchUp", func() error { return p.listener.CatchUp(ctx) })
}

func (p *process) check(ctx context.Context) error {
	return p.confirmAll("Check", func() error {
		time.Sleep(time.Millisecond) // so that each event is older than 0
		return p.listener.Check(ctx, 0)
	})
}

// confirmAll makes a call that returns nil only if all stored events are handled.
func (p *process) confirmAll(method string, call func() error) error {
	events, known := p.oracle.visible(), p.knownLosses.Load()
	err := call()
	isBeyondEnd := errors.Is(err, listener.ErrBeyondEnd) && !p.has("cluster") // there the node may lag, as the error says
	switch {
	case isBeyondEnd, errors.Is(err, es.ErrHistoryChanged):
		p.trace.fail("false alarm: %s gets %v", p.name, err)
	case err == nil && method == "Check": // it cannot know how old a removed event is
		p.oracle.confirm(method, p, known, events, (*event).isDueAndKept)
	case err == nil:
		p.oracle.confirm(method, p, known, events, (*event).isDue)
	}
	return err
}

// waitFor waits for one of the last events. It returns nil also if WaitFor has a stated reason not to confirm it.
func (p *process) waitFor(ctx context.Context, back int) error {
	events := p.oracle.where(func(e *event) bool { return !e.storedAt.IsZero() && e.isWanted && !e.isEarly })
	if len(events) <= back {
		return nil
	}
	events = events[:len(events)-back]
	awaited, known := events[len(events)-1], p.knownLosses.Load()
	err := p.listener.WaitFor(ctx, awaited.stream, awaited.number)
	if err != nil {
		isHeldAndRemoved := errors.Is(err, listener.ErrGivenUp) && p.has("hold") // which counts as skipped
		excuses := p.oracle.where(func(e *event) bool {
			concernsIt := e == awaited || isHeldAndRemoved
			return e.isRemoved && e.stream == awaited.stream && concernsIt
		})
		if len(excuses) > 0 {
			return nil
		}
		return err
	}
	p.oracle.confirm("WaitFor", p, known, events, func(e *event) bool {
		if e == awaited && !p.uses("follower") { // a follower may lack the record of its failure or its removal
			return true
		}
		return e.stream == awaited.stream && e.isDue()
	})
	return nil
}

// patch must get each event that the stored checkpoint has passed. Only a transaction under a lease shows which
// these are.
func (p *process) patch(ctx context.Context, cfg listener.PatchConfig) error {
	known := p.knownLosses.Load()
	var missing sync.Map
	for _, e := range p.oracle.where(func(e *event) bool { return e.isApplied }) {
		missing.Store(e, nil)
	}
	_, err := p.listener.RunPatch(ctx, cfg, func(_ context.Context, e es.ResolvedEvent) error {
		missing.Delete(p.oracle.find(e))
		return nil
	})
	if err != nil || !p.has("tx") || p.has("noLeases") || known != p.oracle.losses.Load() {
		return err
	}
	for _, e := range p.oracle.where((*event).isDueAndKept) {
		_, isMissing := missing.Load(e)
		if isMissing {
			p.trace.fail("short patch: %s does not get %v", p.name, e)
		}
	}
	return nil
}

func (p *process) reset(ctx context.Context) error {
	before := p.oracle.losses.Load()
	err := listener.Reset(ctx, p.listener, func(_ context.Context, t *tx) error {
		t.deleted = allRows
		return nil
	})
	if err == nil {
		p.knownLosses.Store(before + 1)
	}
	return err
}

// verify must find no difference, because the handler has no bug.
func (p *process) verify(ctx context.Context) (last error) {
	for difference, err := range listener.Verify(ctx, p.listener, p.rows()) {
		last = err
		if err == nil {
			p.trace.fail("false difference: %+v", difference)
		}
	}
	return last
}

func (w *world) rows() listener.Rows[*tx] {
	return listener.Rows[*tx]{
		Delete: func(_ context.Context, t *tx, stream string) error {
			t.deleted = stream
			return nil
		},
		Read: func(_ context.Context, t *tx, stream string) (string, error) {
			stored := w.oracle.where(func(e *event) bool { return e.stream == stream && e.isApplied && t.deleted == "" })
			return fmt.Sprint(append(stored, t.added...)), nil
		},
	}
}

// checkRecovery requires a healthy listener within three minutes after the faults: first without a further write, which
// could wake it up, and then after one.
func (w *world) checkRecovery() {
	w.trace.record("THE FAULTS END")
	for i := range w.pods {
		if w.isSplit.Load() && w.podAt(i).cfg.Partitions == 0 {
			w.podAt(i).exit() // the rollout ends
		}
	}
	for pod, writes := range []int{0, 20} {
		w.write(w.random("last"), writes, 0)
		deadline := time.Now().Add(3 * time.Minute)
		for w.trace.isSound() {
			err := w.podAt(pod).checkHealth()
			if err == nil {
				break
			}
			if time.Now().After(deadline) {
				w.trace.fail("%v", err)
			}
			time.Sleep(5 * time.Second)
		}
	}
}

// checkHealth does what an operator would after an incident, and returns what is still wrong.
func (p *process) checkHealth() error {
	ctx, cancel := context.WithTimeout(context.Background(), 12*time.Second)
	defer cancel()
	err := p.catchUp(ctx)
	if err != nil && strings.Contains(err.Error(), "call Reset again") {
		p.record("Reset again: %v", p.reset(context.Background()))
	}
	if err == nil && givesUp(p.plan) {
		_, err = p.listener.ReplayFailed(ctx)
	}
	if err != nil {
		return fmt.Errorf("no progress: %w", err)
	}
	err = p.oracle.checkComplete()
	if err != nil {
		return err
	}
	err = p.waitFor(ctx, 0)
	if err != nil {
		return fmt.Errorf("no confirmation: %w", err)
	}
	time.Sleep(200 * time.Millisecond)
	for i := range p.pods {
		err = errors.Join(err, p.podAt(i).checkStatus())
	}
	return err
}

func (p *process) checkStatus() error {
	s := p.listener.Status()
	hasProblem := s.Problem != "" && s.Problem != "the listener waits for the lease"
	if hasProblem || s.Behind > time.Second || s.Held != nil {
		return fmt.Errorf("stale Status: %s is %v, %v behind, holds %v, and says %q", p.name, s.State, s.Behind, s.Held, s.Problem)
	}
	return nil
}
