package browser_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/listener"
)

const (
	hostileName = "<img src=x onerror=alert(1)>/ü?%#&\x1b\u202e"
	refused     = `the database has refused what the handler wrote: ERROR: new row for relation "orders" violates check constraint "orders_total_check" (SQLSTATE 23514)`
)

// stageListeners returns the page and the HTTP API of a server with the listeners that listeners.js visits.
func stageListeners(t *testing.T, grpc bool) (web, api string) {
	t.Helper()
	var age atomic.Int64 // of what is written
	cfg := serverConfig(grpc)
	cfg.Now = func() time.Time { return time.Now().Add(-time.Duration(age.Load())) }
	s := incidents.New(t, incidents.Options{GRPC: grpc, Server: []eventstoretest.Option{eventstoretest.WithServer(cfg)}})
	age.Store(int64(incidents.Age))
	s.Append("refunds", 8)
	s.Report("dead", incidents.Object{"stream": "refunds", "handled": "after 2", "progress": 0.375, "remainingSeconds": 200, "problem": "events are held"})
	stageBuilds(s)
	s.Report("auction/lot/silent", incidents.Object{"stream": "$all", "deadlines": incidents.Object{"open": 4}})
	age.Store(int64(-time.Hour)) // so that these reports do not become too old during a slow test
	s.Report("auction/lot/calm", incidents.Object{"stream": "$all", "deadlines": incidents.Object{"open": 1200}})
	s.Report("auction/lot/due", incidents.Object{
		"stream": "$all", "deadlines": incidents.Object{"open": 30, "overdue": 2, "failing": 1}, "error": "lot-7: cannot close",
	})
	age.Store(0)
	require.NoError(t, s.Admin.CreateUser(t.Context(), admin.NewUser{Login: "guest", FullName: "Guest", Password: "welcome"}))
	for n := range 12 {
		s.Append(fmt.Sprint("sale-", 1040+n), 1+n%3)
	}
	s.Append("invoices", 8)
	s.Append(hostileName, 1)

	sales := listener.Config{Name: "sales", Stream: "$ce-sale", Partitions: 8, Owner: "shop-7d9f8b-x2k4q", OnFailure: listener.RetryThenHold(1)}
	s.Listen(sales, func(_ context.Context, e eventstore.ResolvedEvent) error {
		switch key := e.Event.Stream; {
		case key < "sale-1048":
			return errors.New(incidents.StoreError("sales/partition-"+key[8:], refused))
		case key < "sale-1050":
			return errors.New("unknown currency")
		}
		return nil
	})
	failing := func(text string) listener.Handler {
		return func(context.Context, eventstore.ResolvedEvent) error { return errors.New(text) }
	}
	long := strings.Repeat("long", 300)
	hostile := listener.Config{Name: hostileName, Stream: hostileName, Owner: hostileName, OnFailure: listener.RetryThenHold(1)}
	hostile.Key = func(eventstore.ResolvedEvent) string { return hostileName + long }
	s.Listen(hostile, failing(hostileName+"\n"+long))
	s.Listen(listener.Config{Name: "mails", Stream: "invoices", OnFailure: listener.RetryThenSkip(1)}, failing("the address is not valid"))
	s.Listen(listener.Config{Name: "totals", Stream: "invoices", Owner: "shop-5c6b7a-m8n2p"}, nil)

	stuck := incidents.StoreError("stuck", refused)
	s.Report("stuck", incidents.Object{"stream": "invoices", "handled": "after 2", "problem": "the handler fails", "stuck": "3@invoices", "error": stuck})
	s.Report("failed", incidents.Object{"stream": "invoices", "state": "failed", "error": "OnInit: no such table"})
	s.Report("exited", incidents.Object{"stream": "invoices", "state": "exited", "handled": "after 7"})
	s.Report("rebuilds", incidents.Object{
		"stream": "invoices", "handled": "after 2", "progress": 0.375, "remainingSeconds": 200, "partitions": 4,
		"advancedAt": time.Now().Add(time.Hour), // so that it does not stall during a slow test
	})
	s.Hold("large", 256, 5, 10, func(key int) string { return fmt.Sprintf("no customer %d", min(key, 30)) })
	s.Restrict("skipped-sales/held")
	s.Restrict("listener_report-exited")

	s.Await(func() bool {
		held := 0
		for f, err := range listener.Failures(t.Context(), s.Client, "skipped-sales") {
			require.NoError(t, err)
			held += f.Held
		}
		report, err := s.Client.LastEvent(t.Context(), "listener_report-sales")
		return held == 19 && err == nil && strings.Contains(string(report.Event.Data), "caught up")
	})
	return pageOf(t, s), s.Server.HTTPURL()
}

// stageBuilds reports three builds of the model "lots": one that was killed, one that serves, and one that has failed.
func stageBuilds(s *incidents.Scene) {
	daysAgo := func(days int) time.Time { return time.Now().AddDate(0, 0, -days) }
	s.Report("lots_v1_k3x7q2ab", incidents.Object{
		"stream": "refunds", "handled": "after 2", "problem": "the handler fails", "stuck": "3@refunds", "error": "unknown type", "partitions": 4,
		"build": incidents.Object{"model": "lots", "startedAt": daysAgo(6), "caughtUpAt": daysAgo(5)},
	})
	s.Report("lots_v2_m5d2w7hc", incidents.Object{
		"stream": "refunds", "handled": "after 7", "state": "caught up",
		"build": incidents.Object{"model": "lots", "startedAt": daysAgo(4), "caughtUpAt": daysAgo(3)},
	})
	s.Report("lots_v3_b4n6r3te", incidents.Object{
		"stream": "refunds", "state": "failed", "error": "no such column",
		"build": incidents.Object{"model": "lots", "startedAt": daysAgo(2)},
	})
}
