// Command gesclient is the contender with the client github.com/jdextraze/go-gesclient. The program in the parent
// directory runs it. It is a separate module, so that go-gesclient has the versions of its dependencies that it was
// released with.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"sync"
	"time"

	gesclient "github.com/jdextraze/go-gesclient"
	"github.com/jdextraze/go-gesclient/client"
	"github.com/jdextraze/go-gesclient/tasks"
	uuid "github.com/satori/go.uuid"

	"github.com/goeventstore/eventstore/bench/contend"
)

func main() {
	if err := contend.Main(connect); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "gesclient:", err)
		os.Exit(1)
	}
}

type load struct {
	*contend.Task
	conn     client.Connection
	value    any
	data     []byte
	consumer *consumer // nil without a group
}

func connect(t *contend.Task) (contend.Load, error) {
	uri := &url.URL{Scheme: "tcp", Host: t.Addr, User: url.UserPassword(t.User, t.Password)}
	conn, err := gesclient.Create(client.CreateConnectionSettings().Build(), uri, "bench")
	if err != nil {
		return nil, err
	}
	connected := make(chan struct{}, 1)
	err = conn.Connected().Add(func(client.Event) error {
		connected <- struct{}{}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if err := conn.ConnectAsync().Wait(); err != nil {
		return nil, err
	}
	select {
	case <-connected:
	case <-time.After(10 * time.Second):
		return nil, errors.New("no connection within 10 s")
	}
	l := &load{Task: t, conn: conn}
	l.value, l.data = contend.Payload(t.Size)
	if t.Group != "" {
		err = l.join()
	}
	return l, err
}

func (l *load) Close() error { return l.conn.Close() }

func (l *load) Run(turn *contend.Turn) (int64, error) {
	switch {
	case l.consumer != nil:
		return l.consumer.run(turn)
	case l.Read:
		return l.read(turn)
	case l.Async:
		return l.appendAsync(turn)
	}
	return l.append(turn)
}

func (l *load) start() (*tasks.Task, error) {
	id, err := uuid.NewV4()
	if err != nil {
		return nil, err
	}
	data := l.data
	if l.Encode {
		if data, err = json.Marshal(l.value); err != nil {
			return nil, err
		}
	}
	events := []*client.EventData{client.NewEventData(id, contend.EventType, true, data, nil)}
	return l.conn.AppendToStreamAsync(l.Stream, client.ExpectedVersion_Any, events, nil)
}

func finish(t *tasks.Task) error {
	if err := t.Wait(); err != nil {
		return err
	}
	if _, ok := t.Result().(*client.WriteResult); !ok {
		return fmt.Errorf("append: got the result %v, want a *client.WriteResult", t.Result())
	}
	return nil
}

// append runs InFlight callers. Each waits for the reply to its append.
func (l *load) append(turn *contend.Turn) (int64, error) {
	done := make([]int64, l.InFlight)
	failed := make([]error, l.InFlight)
	var group sync.WaitGroup
	for i := range l.InFlight {
		group.Go(func() {
			for turn.Next() {
				start := time.Now()
				t, err := l.start()
				if err == nil {
					err = finish(t)
				}
				if err != nil {
					failed[i] = err
					return
				}
				if l.InFlight == 1 {
					turn.Took(time.Since(start))
				}
				done[i]++
			}
		})
	}
	group.Wait()
	var ops int64
	for _, n := range done {
		ops += n
	}
	return ops, errors.Join(failed...)
}

// appendAsync is a single caller with InFlight tasks.
func (l *load) appendAsync(turn *contend.Turn) (ops int64, err error) {
	ring := make([]*tasks.Task, l.InFlight)
	for i := 0; turn.Next(); i = (i + 1) % len(ring) {
		if ring[i] != nil {
			if err := finish(ring[i]); err != nil {
				return ops, err
			}
			ops++
		}
		if ring[i], err = l.start(); err != nil {
			return ops, err
		}
	}
	for _, t := range ring {
		if t == nil {
			continue
		}
		if err := finish(t); err != nil {
			return ops, err
		}
		ops++
	}
	return ops, nil
}

func (l *load) read(turn *contend.Turn) (ops int64, err error) {
	for turn.Next() {
		next := 0
		for n := int64(0); n < int64(l.Events); {
			t, err := l.conn.ReadStreamEventsForwardAsync(l.Stream, next, l.Page, true, nil)
			if err != nil {
				return ops, err
			}
			if err := t.Wait(); err != nil {
				return ops, err
			}
			page, ok := t.Result().(*client.StreamEventsSlice)
			if !ok || len(page.Events()) == 0 {
				return ops, fmt.Errorf("read from event number %d: got %v, want a page with events", next, t.Result())
			}
			for _, r := range page.Events() {
				e := r.Event()
				if !contend.Check(n, int64(e.EventNumber()), e.Data(), l.Size) {
					return ops, fmt.Errorf("event %d is %v", n, e)
				}
				n++
			}
			next = page.NextEventNumber()
			ops += int64(len(page.Events()))
		}
	}
	return ops, nil
}
