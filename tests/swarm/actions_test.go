package swarm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// action is what a step can do.
type action struct {
	name          string
	allowed       condition
	isAlwaysDrawn bool
	do            actionFunc
}

// actionFunc is a fault that lasts until ctx ends, or a call with that deadline. n is step.number. The error only goes
// to the trace, because any call may fail during the faults.
type actionFunc func(ctx context.Context, p *process, n int) error

var (
	inCluster = withAny("cluster")
	// Repair and Verify need transactions, and whole streams that are their own keys.
	canRepair = withAny("tx").and(without("Key", "stream", "streamWhere", "all", "noSystem", "prefix", "types", "ce", "ceWhere", "et", "index"))
)

var actions = []action{
	// Faults of a process.
	{name: "crash", do: atOnce((*process).kill)},
	{name: "deploy", do: atOnce(func(p *process) {
		p.isSplit.Store(hasPartitions(p.plan))
		p.exit()
	})},
	{name: "cut", do: atOnce((*process).cut)},
	{name: "offline", do: suffering(offline, (*process).cut)},
	{name: "stall", do: suffering(stalled)},
	{name: "freeze", do: suffering(frozen)},
	{name: "storeDown", do: suffering(storeDown)},
	{name: "fallBehind", isAlwaysDrawn: true, do: func(_ context.Context, p *process, n int) error {
		defer p.begin(offline)()
		p.cut()
		p.write(p.random(n), 20+2*n, 0)
		return nil
	}},
	{name: "stopFanout", allowed: withAny("Fanout"), do: suffering(noFanout, (*process).stopFanout)},
	{name: "blockFanout", allowed: withAny("Fanout"), do: func(ctx context.Context, p *process, _ int) error {
		if p.cfg.Fanout != nil {
			consumer := p.cfg.Fanout.Attach(listener.AttachOptions{Buffer: 1})
			defer func() { _ = consumer.Close() }()
		}
		<-ctx.Done()
		return nil
	}},

	// Faults of the database and the servers.
	{name: "loseCommits", allowed: survivesLostCommits, do: func(_ context.Context, p *process, n int) error {
		p.db.loseCommits(n / 3)
		return nil
	}},
	{name: "killNode", allowed: inCluster, do: onNode(func(ctx context.Context, w *world, id int) error {
		w.nodes.Kill(id)
		<-ctx.Done()
		return w.nodes.Cluster.Start(id)
	})},
	{name: "pauseNode", allowed: inCluster, do: onNode(func(ctx context.Context, w *world, id int) error {
		err := w.nodes.Cluster.Pause(id)
		<-ctx.Done()
		return errors.Join(err, w.nodes.Cluster.Resume(id))
	})},
	{name: "isolateNode", allowed: inCluster, do: onNode(func(ctx context.Context, w *world, id int) error {
		w.nodes.Partition(id)
		<-ctx.Done()
		w.nodes.Heal()
		return nil
	})},
	{name: "elect", allowed: inCluster, do: onNode(func(ctx context.Context, w *world, id int) error {
		err := w.nodes.Cluster.Elect(w.storm, id)
		<-ctx.Done()
		return err
	})},
	{name: "lagLinks", allowed: followsLinks.or(withAny("index")), do: lagLinks},

	// Other users of the server.
	{name: "poison", do: func(_ context.Context, p *process, n int) error {
		p.write(p.random(n), 1+n%3, ms(1500*n))
		return nil
	}},
	{name: "trickle", do: func(ctx context.Context, p *process, n int) error {
		return repeat(ctx, 40, ms(1+n*n/8), func(i int) { p.write(p.random(n, i), 1, 0) })
	}},
	{name: "foreign", do: func(ctx context.Context, p *process, n int) error {
		count := 5
		if n < 4 {
			count = 405
		}
		return repeat(ctx, 12, ms(n), func(int) { _, _ = p.writer.Append(ctx, "noise-1", es.Any, slices.Repeat(noise, count)) })
	}},
	{name: "truncate", do: removing(func(ctx context.Context, c *es.Client, stream string, end int64) error {
		return c.TruncateBefore(ctx, stream, end)
	})},
	{name: "delete", do: removing(func(ctx context.Context, c *es.Client, stream string, _ int64) error {
		return errorOf(c.Delete(ctx, stream, es.Any))
	})},
	{name: "scavenge", allowed: without("cluster"), do: func(ctx context.Context, p *process, _ int) error {
		return errorOf(p.writer.Scavenge(ctx))
	}},

	// The methods of a listener.
	{name: "CatchUp", isAlwaysDrawn: true, do: anywhere(afterWrites(func(ctx context.Context, p *process, _ int) error {
		return p.catchUp(ctx)
	}))},
	{name: "WaitFor", isAlwaysDrawn: true, do: anywhere(afterWrites(func(ctx context.Context, p *process, n int) error {
		return p.waitFor(ctx, n/7)
	}))},
	{name: "Check", do: anywhere(func(ctx context.Context, p *process, _ int) error { return p.check(ctx) })},
	{name: "Stop", do: atOnce(func(p *process) {
		p.wasStopped.Store(true)
		p.listener.Stop()
	})},
	{name: "Pause", do: alone(func(ctx context.Context, p *process, n int) error {
		_, err := p.listener.Pause(ctx)
		if err == nil {
			err = suffering(paused)(ctx, p, n)
		}
		return errors.Join(err, p.listener.Resume(ctx))
	})},
	{name: "Reset", allowed: withAny("tx").and(without("FromEnd")), do: anywhere(alone(func(ctx context.Context, p *process, _ int) error {
		return errors.Join(p.reset(ctx), p.catchUp(ctx))
	}))},
	{name: "ReplayFailed", allowed: givesUp.or(withAny("hold")), do: anywhere(alone(func(ctx context.Context, p *process, _ int) error {
		return errorOf(p.listener.ReplayFailed(ctx))
	}))},
	{name: "RunPatch", allowed: without("noLeases").or(without("replicas")), do: anywhere(alone(func(ctx context.Context, p *process, n int) error {
		var cfg listener.PatchConfig
		if n < 30 {
			cfg.Name = fmt.Sprint(time.Now())
		}
		return p.patch(ctx, cfg)
	}))},
	{name: "Repair", allowed: canRepair, do: anywhere(func(ctx context.Context, p *process, n int) error {
		return listener.Repair(ctx, p.listener, p.rows(), orderStream(n))
	})},
	{name: "Verify", allowed: canRepair, do: anywhere(func(ctx context.Context, p *process, _ int) error { return p.verify(ctx) })},
}

func atOnce(f func(*process)) actionFunc {
	return func(_ context.Context, p *process, _ int) error {
		f(p)
		return nil
	}
}

// suffering begins a trouble, calls the functions, and ends the trouble with the step.
func suffering(t trouble, then ...func(*process)) actionFunc {
	return func(ctx context.Context, p *process, _ int) error {
		defer p.begin(t)()
		for _, f := range then {
			f(p)
		}
		<-ctx.Done()
		return nil
	}
}

// anywhere sometimes makes the call in a job, whose listener never runs.
func anywhere(do actionFunc) actionFunc {
	return func(ctx context.Context, p *process, n int) error {
		if n%5 == 0 {
			p = p.newProcess("job", n) // a process has its own context
			defer p.kill()
		}
		return do(ctx, p, n)
	}
}

// alone is for the calls of an operator, which must not overlap.
func alone(do actionFunc) actionFunc {
	return func(ctx context.Context, p *process, n int) error {
		return p.operating.do(ctx, func() error { return do(ctx, p, n) })
	}
}

// afterWrites lets the events of the same step come first.
func afterWrites(do actionFunc) actionFunc {
	return func(ctx context.Context, p *process, n int) error {
		time.Sleep(time.Millisecond)
		return do(ctx, p, n)
	}
}

// onNode is for faults of a node. There is one at a time, so that the cluster keeps its majority.
func onNode(fault func(ctx context.Context, w *world, id int) error) actionFunc {
	return func(ctx context.Context, p *process, n int) error {
		return p.breakingNodes.do(ctx, func() error {
			p.oracle.allowStaleNodes(time.Hour)
			defer p.oracle.allowStaleNodes(15 * time.Second) // until the node has caught up
			return fault(ctx, p.world, n/20)
		})
	}
}

// removing removes the present events of a stream.
func removing(remove func(ctx context.Context, c *es.Client, stream string, end int64) error) actionFunc {
	return func(ctx context.Context, p *process, n int) error {
		return p.writing.do(ctx, func() error {
			stream := orderStream(n)
			if p.lengths[stream] == 0 {
				return nil
			}
			p.oracle.recordRemoved(stream, p.slowestCheckpoint(ctx))
			return remove(context.WithoutCancel(ctx), p.writer, stream, p.lengths[stream])
		})
	}
}

func lagLinks(ctx context.Context, p *process, n int) error {
	if p.single != nil {
		defer p.single.HoldIndexes()()
		defer p.single.HoldProjections()()
	} else {
		release, err := p.nodes.Cluster.HoldIndexes(n % 3)
		if err != nil {
			return err
		}
		defer release()
		defer p.nodes.HoldProjections(n % 3)()
	}
	<-ctx.Done()
	return nil
}

func repeat(ctx context.Context, times int, interval time.Duration, f func(i int)) error {
	for i := range times {
		err := pause.For(ctx, interval)
		if err != nil {
			return err
		}
		f(i)
	}
	return nil
}
