// Command booking manages hotel room reservations, and releases any that the guest does not confirm within 15 minutes.
// See docs/how-to/booking.md for a walkthrough.
//
//	go run -C examples/booking .                # starts the embedded server
//	go run -C examples/booking . -data /tmp/b   # keeps the events and the calendar in a directory
//	go run -C examples/booking . -connect 'kurrentdb://127.0.0.1:2113?tls=false'
//
// Then type commands:
//
//	add blue
//	reserve blue 2027-03-01 ann
//	confirm blue 2027-03-01 ann
//	rename blue green
//	show green
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/uuid"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

func main() {
	err := run(context.Background(), os.Args[1:], os.Stdin, os.Stdout)
	switch {
	case errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "booking:", err)
		os.Exit(1)
	}
}

// run executes the commands that it reads from in.
func run(ctx context.Context, args []string, in io.Reader, out io.Writer) error {
	flags := flag.NewFlagSet("booking", flag.ContinueOnError)
	target := flags.String("connect", "", "connection string of a server (25.1.1 or later, with projections), such as kurrentdb://user:password@host:2113 (default: the embedded server)")
	data := flags.String("data", "", "directory for the calendar and the embedded server's events (default: in memory)")
	if err := flags.Parse(args); err != nil {
		return flag.ErrHelp // Parse has already printed the error
	}
	var events string
	source := ":memory:"
	if *data != "" {
		events, source = filepath.Join(*data, "events"), filepath.Join(*data, "calendar.db")
		if err := os.MkdirAll(*data, 0o750); err != nil {
			return err
		}
	}
	if *target == "" {
		dialect := server.Dialect261() // rename needs multi-stream appends
		dialect.TLS = false
		srv, err := server.Start(server.Config{DB: events, Dialect: dialect, Projections: true})
		if err != nil {
			return err
		}
		defer srv.Close()
		// Connect as an administrator, because other users cannot create a persistent subscription.
		*target = "kurrentdb://admin:changeit@" + strings.TrimPrefix(srv.HTTPURL(), "http://") + "?tls=false"
	}
	client, err := eventstore.Connect(ctx, *target)
	if err != nil {
		return err
	}
	defer client.Close()
	db, err := openDatabase(source)
	if err != nil {
		return err
	}
	defer db.Close()
	h, err := newHotel(ctx, client, db, func(guest, text string) error {
		_, err := fmt.Fprintf(os.Stderr, "mail to %s: %s\n", guest, text)
		return err
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1) // receives the result of the background jobs
	go func() { ended <- h.run(ctx); cancel() }()
	fmt.Fprintln(out, usage)
	lines := bufio.NewScanner(in)
	for lines.Scan() && ctx.Err() == nil {
		// A web service would take the request ID from its client, which reuses the ID when it retries.
		answer, err := h.execute(ctx, uuid.NewString(), lines.Text())
		if err != nil {
			answer = "error: " + err.Error()
		}
		fmt.Fprintln(out, answer)
	}
	cancel()
	return errors.Join(lines.Err(), <-ended)
}

func openDatabase(source string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", source)
	if err == nil {
		db.SetMaxOpenConns(1) // each connection to :memory: would get a separate database
	}
	return db, err
}

const usage = "commands: add ROOM, rename ROOM NEW, reserve ROOM DATE GUEST, confirm ROOM DATE GUEST, show ROOM"

func (h *hotel) execute(ctx context.Context, request, line string) (answer string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	ctx = typed.WithMetadata(ctx, "via", "terminal")
	switch c := strings.Fields(line); {
	case len(c) == 2 && c[0] == "add":
		return "added", h.names.add(ctx, request, c[1])
	case len(c) == 3 && c[0] == "rename":
		return "renamed", h.names.rename(ctx, request, c[1], c[2])
	case len(c) == 4 && c[0] == "reserve":
		return "reserved", h.reserve(ctx, request, c[1], c[2], c[3])
	case len(c) == 4 && c[0] == "confirm":
		return "confirmed", h.confirm(ctx, request, c[1], c[2], c[3])
	case len(c) == 2 && c[0] == "show":
		return h.show(ctx, c[1])
	}
	return usage, nil
}

func (h *hotel) show(ctx context.Context, name string) (string, error) {
	id, err := h.names.find(ctx, name)
	if err != nil {
		return "", err
	}
	// Wait for the calendar to catch up, because it may be behind, for example during a rebuild.
	room, err := h.rooms.Get(ctx, id)
	if err == nil {
		err = eventsrc.WaitFor(ctx, h.calendar.listener, room.Token())
	}
	if err != nil {
		return "", err
	}
	entries, err := h.calendar.ofRoom(ctx, id)
	if len(entries) == 0 {
		return "all nights are free", err
	}
	var lines []string
	for _, e := range entries {
		state := "reserved"
		if e.isConfirmed {
			state = "confirmed"
		}
		lines = append(lines, fmt.Sprintf("%s %s %s", e.night, e.guest, state))
	}
	return strings.Join(lines, "\n"), err
}
