package atomicstore_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// Another process writes during each call of the slow validation, so its request never succeeds.
func TestASlowValidationBlocksNoOtherRequest(t *testing.T) {
	for _, takes := range []time.Duration{time.Millisecond, 60 * time.Millisecond, 300 * time.Millisecond} {
		t.Run(takes.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
				s, other := open(t, srv), open(t, srv)
				place(t, s, "1", 1)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				var fast, slow sync.WaitGroup
				for i := range 6 {
					if i == 3 {
						slow.Go(func() {
							_, err := s.StoreIfValid(ctx, "1", BidPlaced{2}, func(ctx context.Context, _ past) error {
								time.Sleep(takes)
								_, err := other.StoreIfValid(ctx, "1", BidPlaced{3}, accept)
								return err
							})
							assert.ErrorIs(t, err, context.Canceled)
						})
						synctest.Wait()
					}
					fast.Go(func() {
						_, err := s.StoreIfValid(ctx, "1", BidPlaced{4}, slowly(time.Microsecond))
						assert.NoError(t, err)
					})
					synctest.Wait()
				}
				fast.Wait()
				cancel()
				slow.Wait()
			})
		})
	}
}

// The second and third request share a round, which goes on without the slow fourth one, and fails.
func TestValidationsOfAScopeNeverOverlap(t *testing.T) {
	for name, disturb := range map[string]func(t *testing.T, srv *eventstoretest.Server){
		"conflict": func(t *testing.T, srv *eventstoretest.Server) { t.Helper(); place(t, open(t, srv), "1", 9) },
		"lost connection": func(t *testing.T, srv *eventstoretest.Server) {
			t.Helper()
			place(t, open(t, srv), "1", 9)
			once(srv, messages.WriteEvents, eventstoretest.CutAfter)
		},
	} {
		for _, takes := range []time.Duration{900 * time.Millisecond, time.Hour} {
			t.Run(fmt.Sprint(name, " during ", takes), func(t *testing.T) {
				inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
					s := open(t, srv)
					place(t, s, "1", 0)
					var running atomic.Int64
					var requests sync.WaitGroup
					for i, takes := range []time.Duration{time.Millisecond, time.Millisecond, time.Millisecond, takes} {
						requests.Go(func() {
							_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{int64(i + 1)}, func(ctx context.Context, _ past) error {
								assert.EqualValues(t, 1, running.Add(1))
								defer running.Add(-1)
								if takes == time.Hour { // after its timeout it does not count as running
									time.Sleep(999 * time.Millisecond)
									running.Add(-1)
									defer running.Add(1)
								}
								return slowly(takes)(ctx, nil)
							})
							if takes == time.Hour {
								assert.ErrorIs(t, err, atomicstore.ErrValidationTimeout)
							} else {
								assert.NoError(t, err)
							}
						})
						synctest.Wait()
					}
					time.Sleep(50 * time.Millisecond)
					disturb(t, srv)
					time.Sleep(time.Minute)
					events, err := s.Events(t.Context(), "1")
					require.NoError(t, err)
					require.Equal(t, []int64{0, 1, 9, 2, 3}, bids(events)[:5])
					requests.Wait()
				})
			})
		}
	}
}
