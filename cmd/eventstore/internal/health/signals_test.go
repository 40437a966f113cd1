package health_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/listener"
)

// signals is what a listener shows after it has been in a situation for 100 s.
type signals struct {
	status  string // its state, its problem, "behind" if that is over a minute, and "will catch up" if it has an estimate
	check   string // a part of the error of Check for one minute; empty if there is none
	verdict string // of eventstore status, with "!" for a problem
	advice  string // a pattern for the whole detail
}

// What is dead or stuck is never called healthy, and the first advice names the real cause.
//
// Each row holds for a listener with Report and transactions, and for one with a StreamStore. Where they differ, a row names one.
func TestTheSignalsOfAListener(t *testing.T) {
	const (
		late      = "@order-1, is 1m"
		holds     = `It holds the events of keys on which its handler fails; deploy a fix, and it will handle them\.`
		catchesUp = `It is catching up on older events; [^.]*\.`
		losing    = `It has made progress recently, but may not be catching up; [^.]*speed up its handler\.`
		done      = ` It has handled \d+% of its stream\.`
		rest      = ` The rest will take about \d+[sm]\.`
		mayBeDone = "(" + done + ")?"
		locked    = `It was last seen \d+s ago, but it reports that the store hangs; check its log\.`
		hangs     = `It (is running as "pod-1"|was last seen \d+s ago), but it reports that the handler hangs; check its log\.`
		alive     = `make sure that it is running and connected, because it also falls silent if it cannot reach the server or log in`
		silent    = `It was last seen \d+s ago, but is making no progress; ` + alive + `; otherwise look for a handler or a store that hangs\.`
		retire    = ` If it is no longer needed, delete the stream "checkpoint-[^"]*"\. That is its checkpoint, [^.]*gets each event again\.`
		expired   = `Its instance "pod-1" was last seen \d+s ago; ` + alive + `\.` + retire
		cutOff    = "following, the event store cannot be reached, behind"
		noLease   = "waiting, the event store cannot be reached, behind"
		noServer  = "the event store cannot be reached"
	)
	table := []struct {
		situation, variant, only string
		want                     signals
	}{
		{"healthy", "plain", "", signals{"following", "", "ok", ""}},
		{"healthy", "held keys", "", signals{"following, events are held, behind", "bad amount", "held!", holds}},
		{"healthy", "Pick", "", signals{"following", "", "ok", ""}},
		{"healthy", "partitions", "", signals{"following", "", "ok", ""}},

		{"idle", "plain", "", signals{"following", "", "ok", ""}},
		{"idle", "held keys", "", signals{"following, events are held, behind", "bad amount", "held!", holds}},
		{"idle", "Pick", "", signals{"following", "", "ok", ""}},
		{"idle", "partitions", "", signals{"following", "", "ok", ""}},

		{"rebuilding", "plain", "", signals{"following, behind, will catch up", late, "behind", catchesUp + done + rest}},
		{"rebuilding", "held keys", "", signals{"following, events are held, behind, will catch up", late, "held!", catchesUp + " " + holds + done + rest}},
		{"rebuilding", "Pick", "", signals{"following, behind, will catch up", late, "behind", catchesUp + done + rest}},
		{"rebuilding", "partitions", "", signals{"following, behind, will catch up", late, "behind", catchesUp + done + rest}},

		{"too slow", "plain", "", signals{"following, behind", late, "behind", losing + done}},
		{"too slow", "held keys", "", signals{"following, events are held, behind", late, "held!", losing + " " + holds + done}},
		{"too slow", "Pick", "", signals{"following, behind", late, "behind", losing + done}},
		{"too slow", "partitions", "", signals{"following, behind", late, "behind", losing + done}},

		{"blocked", "plain", "Report", signals{"following, the store hangs, behind", "the store hangs", "stalled!", locked + mayBeDone}},
		{"blocked", "held keys", "Report", signals{"following, the store hangs, behind", "the store hangs", "stalled!", locked + " " + holds + mayBeDone}},
		{"blocked", "Pick", "Report", signals{"following, the store hangs, behind", "the store hangs", "stalled!", locked + mayBeDone}},
		{"blocked", "partitions", "Report", signals{"following, the store hangs, behind", "the store hangs", "stalled!", locked + mayBeDone}},
		{"blocked", "plain", "StreamStore", signals{"following, the handler hangs, behind", "the handler hangs", "stalled!", hangs + mayBeDone}},
		{"blocked", "held keys", "StreamStore", signals{"following, the handler hangs, behind", "the handler hangs", "stalled!", hangs + " " + holds + mayBeDone}},
		{"blocked", "Pick", "StreamStore", signals{"following, the handler hangs, behind", "the handler hangs", "stalled!", hangs + mayBeDone}},
		{"blocked", "partitions", "StreamStore", signals{"following, the handler hangs, behind", "the handler hangs", "stalled!", hangs + mayBeDone}},

		{"cut off", "plain", "Report", signals{cutOff, noServer, "stalled!", silent}},
		{"cut off", "held keys", "Report", signals{cutOff, noServer, "stalled!", silent + " " + holds}},
		{"cut off", "Pick", "Report", signals{cutOff, noServer, "stalled!", silent}},
		{"cut off", "partitions", "", signals{cutOff, noServer, "stalled!", silent}},
		{"cut off", "plain", "StreamStore", signals{noLease, noServer, "stopped!", expired}},
		{"cut off", "held keys", "StreamStore", signals{noLease, noServer, "stopped!", expired + " " + holds}},
		{"cut off", "Pick", "StreamStore", signals{noLease, noServer, "stopped!", expired}},

		// Status and Check are those of another process, which does not run the listener.
		{"dead", "plain", "Report", signals{"idle, behind", late, "stalled!", silent}},
		{"dead", "held keys", "Report", signals{"idle, behind", late, "stalled!", silent + " " + holds}},
		{"dead", "Pick", "Report", signals{"idle, behind", late, "stalled!", silent}},
		{"dead", "partitions", "", signals{"idle, behind", late, "stalled!", silent}},
		{"dead", "plain", "StreamStore", signals{"idle, behind", late, "stopped!", expired}},
		{"dead", "held keys", "StreamStore", signals{"idle, behind", late, "stopped!", expired + " " + holds}},
		{"dead", "Pick", "StreamStore", signals{"idle, behind", late, "stopped!", expired}},
	}

	for situation, begin := range situations {
		t.Run(situation, func(t *testing.T) {
			inBubble(t, incidents.Options{Server: withoutProjections}, func(t *testing.T, s *incidents.Scene) {
				s.Append("order-0", 1)
				p := newPod(t, s)
				wants := map[string]signals{}
				listeners := map[string]*listener.Listener{}
				for _, row := range table {
					for _, store := range []string{"Report", "StreamStore"} {
						isForStore := row.only == "" || row.only == store
						if row.situation == situation && isForStore {
							name := row.variant + " with " + store
							wants[name] = row.want
							listeners[name] = p.start(t, name, row.variant, store, situation == "dead")
						}
					}
				}
				require.Len(t, wants, 2*len(variants))
				time.Sleep(8100 * time.Millisecond) // so that no handler returns just when a listener looks at itself
				begin(t, s, p)
				time.Sleep(100*time.Second + 300*time.Millisecond)

				report := check(t, new(health.Checker), s)
				for name, want := range wants {
					require.Equal(t, want.status, statusOf(listeners[name]), name)
					requireCheck(t, listeners[name], want.check)
					require.Equal(t, want.verdict, verdicts(report, health.Listener)[name], name)
					item := itemOf(t, report, name)
					require.Regexp(t, "^"+want.advice+"$", item.Detail, name)
					if item.Verdict == health.Stalled {
						require.NotContains(t, []string{"working", "caught up"}, checkListener(t, s, item.CheckpointStream).State, name)
					}
				}
			})
		})
	}
}

var variants = map[string]func(*listener.Config){
	"plain":     func(*listener.Config) {},
	"held keys": func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenHold(1) },
	"Pick": func(cfg *listener.Config) {
		cfg.Pick = func(e eventstore.ResolvedEvent) bool { return e.Event.Stream != "order-0" }
	},
	"partitions": func(cfg *listener.Config) { cfg.Partitions = 2 },
}

var situations = map[string]func(*testing.T, *incidents.Scene, *pod){
	"healthy": func(_ *testing.T, s *incidents.Scene, _ *pod) {
		trickle(s, "order-1", 7*time.Second)
		trickle(s, "order-0", 9*time.Second)
	},
	"idle": func(*testing.T, *incidents.Scene, *pod) {},
	"rebuilding": func(t *testing.T, s *incidents.Scene, p *pod) {
		t.Helper()
		p.delay.Store(int64(2 * time.Second))
		for range 100 { // so large that the records of all these listeners do not outgrow them in the log
			_, err := s.Client.AppendOne(t.Context(), "order-1", eventstore.Any, eventstore.EventData{Type: "placed", Data: make([]byte, 20_000)})
			require.NoError(t, err)
		}
	},
	"too slow": func(_ *testing.T, s *incidents.Scene, p *pod) {
		p.delay.Store(int64(4 * time.Second))
		trickle(s, "order-1", time.Second)
	},
	"blocked": func(_ *testing.T, s *incidents.Scene, p *pod) {
		p.isBlocked.Store(true)
		s.Append("order-1", 1)
	},
	"cut off": func(_ *testing.T, s *incidents.Scene, p *pod) {
		p.cutOff()
		s.Append("order-1", 1)
	},
	"dead": func(t *testing.T, s *incidents.Scene, p *pod) {
		t.Helper()
		require.NoError(t, p.client.Close())
		s.Append("order-1", 1)
	},
}

func statusOf(l *listener.Listener) string {
	s := l.Status()
	facts := []string{s.State.String()}
	if s.Problem != "" {
		facts = append(facts, s.Problem)
	}
	if s.Behind > time.Minute {
		facts = append(facts, "behind")
	}
	if s.Remaining > 0 {
		facts = append(facts, "will catch up")
	}
	return strings.Join(facts, ", ")
}

func requireCheck(t *testing.T, l *listener.Listener, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := l.Check(ctx, time.Minute)
	if want == "" {
		require.NoError(t, err)
	} else {
		require.ErrorContains(t, err, want)
	}
}

// pod is a process with listeners, and with its own connection.
type pod struct {
	scene     *incidents.Scene
	client    *eventstore.Client
	delay     atomic.Int64 // of the handlers
	isBlocked atomic.Bool  // commits, or else the handlers, wait for a lock

	mu       sync.Mutex
	conn     net.Conn
	isCutOff bool
}

func newPod(t *testing.T, s *incidents.Scene) *pod {
	t.Helper()
	p := &pod{scene: s}
	p.client = s.Server.Client(t, eventstore.WithDialer(p.dial))
	return p
}

func (p *pod) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := p.scene.Server.Dial(ctx, network, addr)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && p.isCutOff {
		return nil, errors.Join(errors.New("no route to host"), conn.Close())
	}
	p.conn = conn
	return conn, err
}

func (p *pod) cutOff() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isCutOff = true
	_ = p.conn.Close()
}

// start runs a listener. It returns that one, or else one like it that does not depend on the pod.
func (p *pod) start(t *testing.T, name, variant, store string, isFromOutside bool) *listener.Listener {
	t.Helper()
	cfg := listener.Config{Name: name, Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Owner: "pod-1", Report: store == "Report"}
	variants[variant](&cfg)
	handle := func(ctx context.Context, e eventstore.ResolvedEvent) error {
		switch {
		case variant == "held keys" && e.Event.Stream == "order-0":
			return errors.New("bad amount")
		case p.isBlocked.Load() && !cfg.Report:
			return pause.For(ctx, time.Hour)
		}
		return pause.For(ctx, time.Duration(p.delay.Load()))
	}
	db := txStore{Store: listener.MemoryStore(), isBlocked: &p.isBlocked}
	newListener := func(c *eventstore.Client) (l *listener.Listener, err error) {
		if cfg.Report {
			return listener.NewTx(c, cfg, db, func(ctx context.Context, _ struct{}, e eventstore.ResolvedEvent) error { return handle(ctx, e) })
		}
		own := cfg
		own.Store = listener.StreamStore(c, "checkpoint-")
		return listener.New(c, own, handle)
	}
	l, err := newListener(p.client)
	require.NoError(t, err)
	runAnyhow(p.scene, l)
	if !isFromOutside {
		return l
	}
	observer, err := newListener(p.scene.Client)
	require.NoError(t, err)
	return observer
}

// runAnyhow runs a listener that may end with an error.
func runAnyhow(s *incidents.Scene, l *listener.Listener) {
	s.Go(func(ctx context.Context) error {
		_ = l.Run(ctx)
		return nil
	})
}

// txStore has transactions without rows.
type txStore struct {
	listener.Store

	isBlocked *atomic.Bool
}

func (s txStore) InTx(ctx context.Context, name string, do func(struct{}, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	at, err := s.Load(ctx, name)
	if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
		return err
	}
	at, err = do(struct{}{}, at)
	if err != nil {
		return err
	}
	if s.isBlocked.Load() {
		<-ctx.Done()
		return fmt.Errorf("wait for a row lock: %w", ctx.Err())
	}
	return s.Save(ctx, name, at)
}
