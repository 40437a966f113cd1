// Command scenarios uses a server or a gateway with the client github.com/jdextraze/go-gesclient. The tests in
// tests/external/interop run it. It has the flags and the output of client.js there. It is in this module for the
// versions of its dependencies.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"strconv"
	"sync"
	"time"

	gesclient "github.com/jdextraze/go-gesclient"
	"github.com/jdextraze/go-gesclient/client"
	"github.com/jdextraze/go-gesclient/tasks"
	uuid "github.com/satori/go.uuid"
)

var scenarios = map[string]func(client.Connection) error{"hard delete": hardDelete, "follow all": followAll, "restarts": restarts}

var (
	output  = json.NewEncoder(os.Stdout)
	answers = bufio.NewScanner(os.Stdin)
)

func main() {
	host, port := flag.String("host", "", "host of the server"), flag.String("port", "", "its port")
	login, password := flag.String("login", "", "user"), flag.String("password", "", "its password")
	flag.Parse()
	_ = output.Encode(map[string]any{"plan": flag.Args()})
	uri := &url.URL{Scheme: "tcp", Host: net.JoinHostPort(*host, *port)}
	settings := client.CreateConnectionSettings().KeepReconnecting().KeepRetrying().SetHeartbeatTimeout(time.Minute).
		SetDefaultUserCredentials(client.NewUserCredentials(*login, *password)).Build()
	status := 0
	for _, name := range flag.Args() {
		c, err := gesclient.Create(settings, uri, name)
		if err == nil {
			err = c.ConnectAsync().Wait()
		}
		if err == nil {
			err = scenarios[name](c)
		}
		if err != nil {
			status = 1
		}
		_ = output.Encode(map[string]any{"name": name, "ok": err == nil, "error": fmt.Sprint(err)})
	}
	os.Exit(status)
}

// result waits for an operation.
func result[T any](t *tasks.Task, err error) (value T, _ error) {
	if err == nil {
		err = t.Wait()
	}
	if err != nil {
		return value, err
	}
	value, ok := t.Result().(T)
	if !ok {
		return value, fmt.Errorf("got the result %v, want a %T", t.Result(), value)
	}
	return value, nil
}

// appendNumber appends an event whose data are n. It must get the event number n.
func appendNumber(c client.Connection, stream string, expected, n int) error {
	events := []*client.EventData{client.NewEventData(uuid.Must(uuid.NewV4()), "counted", true, []byte(strconv.Itoa(n)), nil)}
	written, err := result[*client.WriteResult](c.AppendToStreamAsync(stream, expected, events, nil))
	if err == nil && written.NextExpectedVersion() != n {
		err = fmt.Errorf("event %d of %s got the number %d", n, stream, written.NextExpectedVersion())
	}
	return err
}

// hardDelete needs event numbers with 32 bits, because the client sends no IdentifyClient.
func hardDelete(c client.Connection) error {
	if err := appendNumber(c, "deleted", client.ExpectedVersion_NoStream, 0); err != nil {
		return err
	}
	if _, err := result[*client.DeleteResult](c.DeleteStreamAsync("deleted", 0, true, nil)); err != nil {
		return err
	}
	page, err := result[*client.StreamEventsSlice](c.ReadStreamEventsForwardAsync("deleted", 0, 1, false, nil))
	if err == nil && page.LastEventNumber() != math.MaxInt32 {
		err = fmt.Errorf("the last number of a deleted stream is %d", page.LastEventNumber())
	}
	return err
}

// followAll gets old and new events from a catch-up subscription to $all.
func followAll(c client.Connection) error {
	const old, total = 5, 10
	live, got := make(chan struct{}), make(chan string, 2*total) // got has room for repeated events too
	appeared := func(_ client.CatchUpSubscription, e *client.ResolvedEvent) error {
		if e.OriginalStreamId() == "followed" {
			got <- string(e.Event().Data())
		}
		return nil
	}
	for n := range total {
		if n == old {
			isLive := sync.OnceFunc(func() { close(live) }) // the subscription begins again after a lost connection
			started := func(client.CatchUpSubscription) error { isLive(); return nil }
			dropped := func(client.CatchUpSubscription, client.SubscriptionDropReason, error) error { return nil }
			if _, err := c.SubscribeToAllFrom(nil, client.NewCatchUpSubscriptionSettings(100, 2, false, false), appeared, started, dropped, nil); err != nil {
				return err
			}
			<-live
		}
		if err := appendNumber(c, "followed", n-1, n); err != nil {
			return err
		}
	}
	for n := range total {
		if data := <-got; data != strconv.Itoa(n) {
			return fmt.Errorf("got event %s, want %d", data, n)
		}
	}
	return nil
}

// restarts appends to streams while the caller restarts both sides. Each event must be stored once.
func restarts(c client.Connection) error {
	const writers = 4
	var group sync.WaitGroup
	// Each writer sends to progress after an append, if somebody waits. It ends when done is closed.
	progress, done, failed := make(chan struct{}), make(chan struct{}), make(chan error, writers)
	for w := range writers {
		group.Go(func() {
			if err := write(c, "restarts-"+strconv.Itoa(w), w%2 == 0, progress, done); err != nil {
				failed <- err
			}
		})
	}
	for _, what := range []string{"restart the server", "restart the gateway", "cut all connections", "restart the server", ""} {
		for range 20 {
			select {
			case <-progress:
			case err := <-failed:
				return err
			}
		}
		if what == "" {
			break
		}
		if _ = output.Encode(map[string]any{"ask": what}); !answers.Scan() || answers.Text() != "ok" {
			return fmt.Errorf("asked for %q: %s", what, answers.Text())
		}
	}
	close(done)
	group.Wait()
	close(failed)
	return <-failed
}

// write appends until done is closed, and then compares the stream.
func write(c client.Connection, stream string, exact bool, progress chan<- struct{}, done <-chan struct{}) error {
	for n := 0; ; n++ {
		expected := client.ExpectedVersion_Any
		if exact {
			expected = n - 1
		}
		if err := appendNumber(c, stream, expected, n); err != nil {
			return err
		}
		select {
		case progress <- struct{}{}:
		case <-done:
			page, err := result[*client.StreamEventsSlice](c.ReadStreamEventsBackwardAsync(stream, -1, 1, false, nil))
			if err == nil && (page.LastEventNumber() != n || string(page.Events()[0].Event().Data()) != strconv.Itoa(n)) {
				err = errors.New(stream + " has other events than were written")
			}
			return err
		default:
		}
	}
}
