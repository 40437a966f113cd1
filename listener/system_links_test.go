package listener_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// deliveries counts how often each event of account-1 arrives, by itself or as the target of a link.
type deliveries map[string]int

func (d deliveries) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	if e.Event.Stream == "account-1" {
		d[string(e.Event.Data)]++
	}
	return nil
}

// receive counts events for a minute.
func (d deliveries) receive(t *testing.T, recv func(context.Context) (eventstore.ResolvedEvent, error)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		e, err := recv(ctx)
		if err != nil {
			require.ErrorIs(t, err, context.DeadlineExceeded)
			return
		}
		require.NoError(t, d.handle(ctx, e))
	}
}

func TestAConsumerOfAllGetsEachEventOnce(t *testing.T) {
	for name, where := range map[string]eventstore.Filter{
		"no filter": {}, "wide filter": eventstore.StreamRegexp("."), "only links": eventstore.StreamPrefix("$ce-", "favorites"),
	} {
		withTwoLinks(t, name, func(t *testing.T, p projected) {
			linkTo(t, p.Direct, "favorites", "1@account-1")
			want := deliveries{"first": 1, "second": 2, "live": 1}
			cfg := listener.Config{Stream: eventstore.AllStreams, Where: where}
			shared := cfg
			useFanout(t, p.Direct, &shared)
			ofAll := shared.Fanout.Attach(listener.AttachOptions{})
			ofCategory := shared.Fanout.Attach(listener.AttachOptions{Stream: "$ce-account"})
			sub, err := subscription.Open(t.Context(), p.Direct, subscription.Config{Stream: cfg.Stream, Where: where})
			require.NoError(t, err)
			defer func() { require.NoError(t, sub.Close()) }()
			got := map[string]deliveries{"own": {}, "shared": {}, "subscription": {}, "patch": {}}
			l := newOfKind(t, "tx", p.Direct, cfg, got["own"].handle)
			stopOwn, stopShared := start(t, l), start(t, newOfKind(t, "plain", p.Direct, shared, got["shared"].handle))
			got["subscription"].receive(t, sub.Recv)

			p.Write(t, "account-1", "live")
			got["subscription"].receive(t, sub.Recv)
			require.NoError(t, stopOwn())
			require.NoError(t, stopShared())
			_, err = l.RunPatch(t.Context(), listener.PatchConfig{}, got["patch"].handle)
			require.NoError(t, err)
			for consumer, counts := range got {
				require.Equal(t, want, counts, consumer)
			}
			for _, consumer := range []*listener.Consumer{ofAll, ofCategory} {
				counts := deliveries{}
				counts.receive(t, consumer.Recv)
				require.Equal(t, deliveries{"live": 1}, counts)
			}
		})
	}
}
