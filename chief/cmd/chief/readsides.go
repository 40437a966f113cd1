package main

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/chief"
)

// readSidesSettings is the configuration of all read sides. The zero value means that there are none.
type readSidesSettings struct {
	sides        []readSideSettings // the enabled read sides, sorted by ID
	shards       int
	useBreaker   bool
	breaker      chief.BreakerConfig // configures a separate circuit breaker for each read side
	deferredLogs []deferredLog       // messages to log once the logger exists
}

// readSideSettings is the configuration of one read side and of the connection to its handler.
type readSideSettings struct {
	id, protocol, host string // protocol is "grpc" or "http"
	port               int
	tls, autoStart     bool
	timeout            time.Duration // the time limit for each call to the read handler
	policy             string        // the failure policy: "STOP", "SKIP", "REPLAY_STOP", "REPLAY_SKIP", or "" to retry
}

// deferredLog is a log message about the configuration, saved for later. The logger is itself configurable, so it does
// not exist until all settings have been read.
type deferredLog func(ctx context.Context, log *slog.Logger)

// readReadSides reads the configuration of all read sides, from files or from variables. Errors are recorded in e.
func readReadSides(e *environment) (s readSidesSettings) {
	if !e.boolean("COS_READ_SIDE_ENABLED", false) {
		return s
	}

	s.shards = e.number("COS_NUM_SHARDS", 16, 1, 10000)
	s.useBreaker = e.boolean("COS_READ_SIDE_BREAKER_ENABLED", false)
	if s.useBreaker {
		s.breaker = chief.BreakerConfig{
			Failures:    e.number("COS_READ_SIDE_BREAKER_MAX_FAILURES", 5, 1, 100),
			CallTimeout: e.duration("COS_READ_SIDE_BREAKER_CALL_TIMEOUT", 10*time.Second, time.Millisecond, time.Millisecond, 5*time.Minute),
			Reset:       e.duration("COS_READ_SIDE_BREAKER_RESET_TIMEOUT", time.Minute, time.Millisecond, time.Second, time.Hour),
		}
	}

	var found []foundReadSide
	if path := e.get("COS_READ_SIDE_CONFIG", ""); path != "" {
		found = s.readFiles(e, path)
	} else {
		found = readVariables(e)
	}
	if len(found) == 0 && len(e.errs) == 0 {
		s.deferredLogs = append(s.deferredLogs, func(ctx context.Context, log *slog.Logger) {
			log.LogAttrs(ctx, slog.LevelWarn, "read sides are enabled, but none is configured: set COS_READ_SIDE_CONFIG to a YAML file or a directory of them")
		})
	}

	locations := make(map[string]string)
	for _, f := range found {
		switch first, isDuplicate := locations[f.id]; {
		case !f.enabled:
			s.deferredLogs = append(s.deferredLogs, func(ctx context.Context, log *slog.Logger) {
				log.LogAttrs(ctx, slog.LevelInfo, "read side is disabled", slog.String("read_side", f.id))
			})
		case isDuplicate:
			e.errs = append(e.errs, fmt.Errorf("two read sides have the ID %q, in %s and in %s: rename one of them", f.id, first, f.location))
		default:
			locations[f.id] = f.location
			s.sides = append(s.sides, f.readSideSettings)
		}
	}

	slices.SortFunc(s.sides, func(a, b readSideSettings) int { return strings.Compare(a.id, b.id) })
	return s
}

// foundReadSide is a read side as parsed from the configuration, before the disabled ones are filtered out.
type foundReadSide struct {
	readSideSettings
	enabled  bool
	location string // file and line, for error messages; empty if defined by environment variables
}

// readSideKeys maps the name of each read side setting in environment variables to its key in YAML files.
var readSideKeys = map[string]string{
	"PROTOCOL": "protocol", "HOST": "host", "PORT": "port", "USE_TLS": "useTls", "TIMEOUT": "timeout", "AUTO_START": "autoStart",
	"ENABLED": "enabled", "FAILURE_POLICY": "failurePolicy",
}

// readSide reads the settings of one read side. The name function translates a setting, such as "USE_TLS", to the
// variable or YAML key that holds its value.
func (e *environment) readSide(id string, name func(setting string) string) (f foundReadSide) {
	f.readSideSettings = readSideSettings{
		id:        id,
		protocol:  e.choice(name("PROTOCOL"), "grpc", "grpc", "http"),
		host:      e.host(name("HOST"), ""),
		port:      e.number(name("PORT"), 0, 1, 65535),
		tls:       e.boolean(name("USE_TLS"), false),
		timeout:   e.duration(name("TIMEOUT"), 30*time.Second, time.Millisecond, time.Millisecond, year),
		autoStart: e.boolean(name("AUTO_START"), true),
	}
	if e.get(name("FAILURE_POLICY"), "") != "" {
		f.policy = strings.ToUpper(e.choice(name("FAILURE_POLICY"), "", "stop", "skip", "replay_stop", "replay_skip"))
	}
	f.enabled = e.boolean(name("ENABLED"), true)
	return f
}

// readSideID matches the read side IDs that Chief of State allows.
var readSideID = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_-]*[A-Za-z0-9])?$`)

const allowedIDs = `letters and digits, with "-" and "_" between them`

// readVariables reads the read sides that are defined by variables such as COS_READ_SIDE_CONFIG__HOST__bank.
func readVariables(e *environment) (found []foundReadSide) {
	const start = "COS_READ_SIDE_CONFIG__"
	ids := make(map[string]bool)
	for _, name := range slices.Sorted(maps.Keys(e.values)) {
		rest, ok := strings.CutPrefix(name, start)
		if !ok {
			continue
		}

		setting, id, _ := strings.Cut(rest, "__")
		switch {
		case readSideKeys[setting] == "":
			e.errs = append(e.errs, fmt.Errorf("%s: unknown read side setting %q: the name must be %s<SETTING>__<ID> with one of the settings %s",
				name, setting, start, strings.Join(slices.Sorted(maps.Keys(readSideKeys)), ", ")))
		case !readSideID.MatchString(id):
			e.errs = append(e.errs, fmt.Errorf("%s: the read side ID is %q, but must be %s", name, id, allowedIDs))
		default:
			ids[id] = true
		}
	}

	for _, id := range slices.Sorted(maps.Keys(ids)) {
		found = append(found, e.readSide(id, func(setting string) string { return start + setting + "__" + id }))
	}
	return found
}
