package conn

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The clock loop looked at all entries for each call that timed out.
func TestManyTimeoutsShareALookAtTheTable(t *testing.T) {
	for calls, mayBeLate := range map[int]time.Duration{100: 0, 5000: 5 * time.Millisecond} {
		table := newTable()
		for i := range calls {
			table.add(entry{waiter: struct{ Waiter }{}, ticket: Ticket(i), deadline: time.Second + time.Duration(i)*10*time.Microsecond})
		}
		visited := 0
		for now := time.Duration(0); table.calls > 0; {
			visited += table.calls
			due, next := table.due(now, now+time.Minute)
			for _, k := range due {
				require.LessOrEqual(t, now-table.find(k).deadline, mayBeLate)
				table.remove(table.find(k))
			}
			now = next
		}
		require.Less(t, visited, 200*calls)
	}
}
