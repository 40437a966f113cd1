package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"sync"
)

// worker is a child process that runs this same program and has joined the group.
type worker struct {
	name   int // 1 or 2, as printed in the output
	cmd    *exec.Cmd
	input  io.Closer // closing it makes the worker exit
	output io.Reader
	killed bool
}

// message is a line that a worker printed, or the notice that it has exited.
type message struct {
	from    *worker
	kind    string
	order   int64
	retries int
	err     error // why the worker exited; nil for status 0
}

// workerExited is the kind of message that we send on a worker's behalf when its process has ended.
const workerExited = ""

// runWorkers starts two worker processes and returns when all orders are processed. Once both are ready, it calls
// write() to create the orders. It kills one worker mid-order, to show that the other takes over.
func runWorkers(ctx context.Context, target, stream string, b *orderLog, out io.Writer, write func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	all := make(chan message) // receives the messages of both workers; it is not closed
	var listeners sync.WaitGroup
	defer listeners.Wait()
	defer cancel() // kills any workers that are still running

	var workers []*worker
	for name, stuck := range []int{killedAt, 0} {
		w, err := start(ctx, name+1, "-connect", target, "-stream", stream, "-stuck", strconv.Itoa(stuck))
		if err != nil {
			return err
		}
		workers = append(workers, w)
		listeners.Go(func() { w.listen(ctx, all) })
	}

	for ready, running := 0, len(workers); running > 0; {
		var m message
		select {
		case m = <-all:
		case <-ctx.Done():
			return ctx.Err()
		}

		switch m.kind {
		case workerReady:
			ready++
			if ready < len(workers) {
				continue
			}
			if err := write(); err != nil {
				return err
			}
		case workerStuck:
			b.killed = m.order
			m.from.killed = true
			if err := m.from.cmd.Process.Kill(); err != nil {
				return err
			}
			_, _ = fmt.Fprintf(out, "worker %d, process %d, was killed in the middle of order %d\n",
				m.from.name, m.from.cmd.Process.Pid, m.order)
		case workerDone:
			b.add(m.order, entry{m.from.name, m.retries})
			if b.complete() {
				for _, w := range workers {
					_ = w.input.Close()
				}
			}
		case workerExited:
			running--
			if m.from.killed || b.complete() {
				continue
			}
			if m.err == nil {
				return fmt.Errorf("worker %d exited before all orders were processed", m.from.name)
			}
			return fmt.Errorf("worker %d exited before all orders were processed: %w", m.from.name, m.err)
		}
	}
	return nil
}

// start runs this program again as a worker process, with pipes to its standard input and output.
func start(ctx context.Context, name int, args ...string) (*worker, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	cmd := exec.CommandContext(ctx, self, append([]string{workerCommand}, args...)...) //nolint:gosec // it starts itself
	w := &worker{name: name, cmd: cmd}
	w.cmd.Stderr = os.Stderr
	if w.input, err = w.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if w.output, err = w.cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	return w, w.cmd.Start()
}

// listen forwards a worker's messages to the channel all until the worker exits.
func (w *worker) listen(ctx context.Context, all chan<- message) {
	send := func(m message) {
		m.from = w
		select {
		case all <- m:
		case <-ctx.Done():
		}
	}

	for lines := bufio.NewScanner(w.output); lines.Scan(); {
		var m message
		if _, err := fmt.Sscanf(lines.Text(), lineFormat, &m.kind, &m.order, &m.retries); err == nil {
			send(m)
		}
	}
	send(message{kind: workerExited, err: w.cmd.Wait()})
}
