package engine

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestConcurrentCallsAddAClientOnce(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	s := NewStreams(OnServer(client))

	var calls sync.WaitGroup
	s.mu.Lock()
	for range 4 {
		calls.Go(func() { s.addClient(client) })
	}
	time.Sleep(50 * time.Millisecond) // lets the calls reach the lock, which synctest cannot wait for
	s.mu.Unlock()
	calls.Wait()

	require.Len(t, *s.clients.Load(), 1)
}
