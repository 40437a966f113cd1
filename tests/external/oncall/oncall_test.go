package oncall

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

func TestAHealthyServiceIsQuiet(t *testing.T) {
	for name, setup := range map[string]setup{
		"gRPC":                {dialect: server.Dialect261()},
		"TCP with partitions": {dialect: server.Dialect50(), partitions: 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			metrics := inShop(t, setup, func(t *testing.T, s *shop) {
				for range 3 {
					s.deploy("totals-v1")
				}
				s.deploy("totals-v2") // a rebuild
				require.Empty(t, s.warnings.take())

				s.nodes.Elect(s.nodes.Followers()[0])
				time.Sleep(30 * time.Second)
				s.warnings.take()
				time.Sleep(3 * time.Minute)

				s.stop()
				require.Empty(t, s.warnings.take())
				require.Empty(t, s.errors.take())
				require.Greater(t, s.payments.Load(), int64(100))
				require.Greater(t, s.countMails(), s.payments.Load()-5, "all but the last payments have passed the saga and the worker")
			})
			metrics.requireAlerts(t)
		})
	}
}

func TestASickServiceSaysWhy(t *testing.T) {
	for name, tt := range map[string]struct {
		fault   func(s *shop) error
		warning string
		alerts  []string
	}{
		"a poison event": {
			func(s *shop) error { return s.pay("7", poison) },
			"the amount is negative",
			[]string{"ListenerHasAProblem", "ListenerIsBehind"},
		},
		"a stopped database": {
			(*shop).stopDatabase,
			"this instance has no lease",
			[]string{"ListenerHasAProblem", "ListenerIsBehind"},
		},
		"a lock on the checkpoints": {
			(*shop).lockCheckpoints,
			"look for a transaction that locks the checkpoint",
			[]string{"ListenerHasAProblem", "ListenerIsBehind"},
		},
		"a rejected password": {
			func(s *shop) error { return s.admin.ResetPassword(s.t.Context(), user, "another") },
			"not authenticated",
			[]string{"ListenerHasAProblem", "ListenerIsBehind", "PasswordIsRejected"},
		},
		"a deadline whose decision fails": {
			func(s *shop) error {
				s.billsCannotEnd.Store(true)
				return nil
			},
			"the bill cannot end",
			[]string{"DeadlinesAreOverdue"},
		},
		"a handler that cannot keep up": {
			func(s *shop) (err error) {
				for i := 0; i < 300 && err == nil; i++ {
					err = s.pay("7", slow)
					time.Sleep(3 * time.Second)
				}
				return err
			},
			"",
			[]string{"ListenerIsBehind", "ListenerIsTooSlow"},
		},
		"an event that a new replica skips at once": {
			func(s *shop) error {
				s.stop()
				err := s.pay("7", poison)
				s.onFailure = listener.RetryThenSkip(1)
				s.start("totals-v1")
				return err
			},
			"the amount is negative",
			[]string{"ListenerGaveUpOnEvents"},
		},
		"no replica": {
			func(s *shop) error {
				s.stop()
				return nil
			},
			"",
			[]string{"NoListenerReports"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if tt.warning == "" {
				testenv.FullLaneOnly(t) // only the alerts show it
			}
			metrics := inShop(t, setup{dialect: server.Dialect261()}, func(t *testing.T, s *shop) {
				require.NoError(t, tt.fault(s))
				time.Sleep(5 * time.Minute)
				require.Contains(t, strings.Join(s.warnings.take(), ""), tt.warning)
				if name == "a rejected password" { // only then have all series existed
					s.prometheus.requireNamesOfRules(t)
				}
			})
			metrics.requireAlerts(t, tt.alerts...)
		})
	}
}

const user, password = "shop", "secret"

type setup struct {
	dialect    server.Dialect
	partitions int             // of the read model
	onFailure  listener.Policy // of the read model
}

// shop is a cluster, a database and the replicas that run now.
type shop struct {
	setup
	t          *testing.T
	nodes      *eventstoretest.ClusterServer
	admin      *admin.Admin
	owner      *eventstore.Client
	db         database
	dbServer   *eventstoretest.Server
	prometheus *prometheus
	logger     *slog.Logger

	replicas []*replica
	started  int

	warnings, errors lines
	payments         atomic.Int64
	billsCannotEnd   atomic.Bool
	mailed           sync.Map // by the number of a fee
}

// inShop runs a test in virtual time, once two replicas have worked for a minute. It returns what Prometheus has scraped.
func inShop(t *testing.T, with setup, test func(*testing.T, *shop)) *prometheus {
	t.Helper()
	s := &shop{setup: with}
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // until the handlers of the nodes have ended
		s.t = t
		s.nodes = eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: with.dialect}))
		s.owner = s.nodes.Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		var err error
		s.admin, err = admin.New(s.nodes.URL(), eventstore.WithDialer(s.nodes.Dial))
		require.NoError(t, err)
		require.NoError(t, s.admin.CreateUser(t.Context(), admin.NewUser{Login: user, FullName: "Shop", Groups: []string{"$admins"}, Password: password}))
		s.db, s.dbServer = newDatabase(t)
		s.logger = slog.New(slog.NewTextHandler(&s.warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
		s.prometheus = startPrometheus(t)
		s.replicas = []*replica{s.start("totals-v1"), s.start("totals-v1")}
		time.Sleep(time.Minute)
		test(t, s)
		s.prometheus.stop()
	})
	return s.prometheus
}

// deploy replaces one replica after the other, each once its successor is ready.
func (s *shop) deploy(model string) {
	for i, old := range s.replicas {
		s.replicas[i] = s.start(model)
		old.stop()
	}
	time.Sleep(3 * time.Minute)
}

func (s *shop) stop() {
	for _, r := range s.replicas {
		r.stop()
	}
}

func (s *shop) pay(order string, cents int) error {
	_, err := s.owner.Append(s.t.Context(), "order-"+order, eventstore.Any, events.Encode(paid{cents}))
	return err
}

func (s *shop) recordError(err error) {
	if err != nil {
		_, _ = fmt.Fprint(&s.errors, err)
	}
}

func (s *shop) countMails() (count int64) {
	for range s.mailed.Range {
		count++
	}
	return count
}

// lines keeps what each call of Write gets.
type lines struct {
	mu  sync.Mutex
	all []string
}

func (l *lines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, string(line))
	return len(line), nil
}

// take returns the lines since the last call.
func (l *lines) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := slices.Clone(l.all)
	l.all = nil
	return taken
}
