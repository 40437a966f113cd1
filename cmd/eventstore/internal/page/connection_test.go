package page

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestAnOutageIsReportedWhileAllSlotsAreTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		h := New(Config{Client: func(ctx context.Context) (*eventstore.Client, error) {
			attempts.Add(1)
			<-ctx.Done()
			return nil, errors.New("no reply")
		}}).(*handler)
		for range maxRequests {
			h.running <- struct{}{}
		}

		began := time.Now()
		v := &visitor{t: t, handler: h, key: noKey}
		require.Equal(t, http.StatusOK, v.send("GET session").Code)
		for range 10 {
			go (&visitor{t: t, handler: h, key: noKey}).send("GET connection")
		}
		require.Equal(t, shownConnection{Outage: "Cannot connect to the server: no reply."}, get[shownConnection](v, "connection"))
		synctest.Wait()
		require.Equal(t, pingTimeout, time.Since(began))
		require.EqualValues(t, 1, attempts.Load(), "all browsers share one ping")
	})
}
