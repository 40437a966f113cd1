package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
)

// The kinds of servers.
const (
	cannedServer   = "canned"
	embeddedServer = "embedded"
	realServer     = "real" // the user names it, and this program does not start it
)

// target is what the flag -server names.
type target struct {
	kind string // "" without the flag

	// These are for a real server.
	name                 string // without the password
	isGRPC               bool
	addr, user, password string             // as in contend.Task
	seeded               map[content]seeded // so that all runs read the same events, and the server stores them once
}

func parseTarget(flag string) (*target, error) {
	if flag == "" || flag == cannedServer || flag == embeddedServer {
		return &target{kind: flag}, nil
	}
	if !strings.Contains(flag, "://") {
		flag = "tcp://" + flag
	}
	parsed, err := eventstore.ParseTarget(flag)
	if err != nil {
		return nil, fmt.Errorf("-server must be canned, embedded or a connection string: %w", err)
	}
	on := &target{kind: realServer, name: parsed.String(), seeded: make(map[content]seeded)}
	switch {
	case strings.HasPrefix(parsed.Scheme, "kurrentdb"):
		on.isGRPC, on.addr = true, flag
	case parsed.Scheme != "tcp" || parsed.TLS || len(parsed.Settings) > 0:
		return nil, fmt.Errorf("-server over TCP must be tcp://user:password@host:port, without TLS or settings, got %s", on.name)
	case parsed.User == "":
		on.addr, on.user, on.password = parsed.Addr, defaultUser, defaultPassword
	default:
		on.addr, on.user, on.password = parsed.Addr, parsed.User, parsed.Password
	}
	return on, nil
}

// kindFor returns the kind of the server for a task.
func (on *target) kindFor(t *contend.Task) string {
	switch {
	case on.kind != "":
		return on.kind
	case t.GRPC:
		return embeddedServer
	}
	return cannedServer
}

// checkCase returns an error if a case cannot run on the server.
func (on *target) checkCase(c *benchCase) error {
	switch {
	case on.kind == "" || on.kind == embeddedServer:
		return nil
	case c.task.GRPC && !on.isGRPC:
		return fmt.Errorf("the case %s uses gRPC, so -server must be embedded or kurrentdb://user:password@host:port", c.name)
	case !c.task.GRPC && on.isGRPC:
		return fmt.Errorf("the case %s uses TCP, so -server must be canned, embedded or tcp://user:password@host:port", c.name)
	case c.task.RoundTrip > 0:
		return fmt.Errorf("the case %s adds latency, which needs the embedded server; choose the cases with /0ms", c.name)
	}
	return nil
}

// checkAccess fails for a wrong address, certificate or password, which each run would otherwise report after a minute.
func (on *target) checkAccess() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	client, err := connectLibrary(ctx, on.isGRPC, on.addr, on.user, on.password)
	if err != nil {
		return err
	}
	_, err = client.LastEvent(ctx, newStream())
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		err = nil
	}
	return errors.Join(err, client.Close())
}
