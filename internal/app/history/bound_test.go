package history_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/busy"
	"github.com/goeventstore/eventstore/messages"
)

// If 21.6 hides the last record, it reports no last event. That does not mean that the log is empty.
func TestABoundEndsALoopOnlyAfterAllEarlierEvents(t *testing.T) {
	for _, emptyAnswers := range []int64{0, 3} {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.InMemory())
			written := busy.Write(t, srv.Client(t), "click")
			time.Sleep(time.Second)
			var questions atomic.Int64
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.ReadAllEventsBackward && questions.Add(1) <= emptyAnswers {
					var empty messages.AllPage
					return eventstoretest.Answer(messages.ReadAllEventsBackwardCompleted, empty.AppendTo(empty.AppendHead(nil)))
				}
				return eventstoretest.Pass
			})
			client := srv.Client(t, eventstore.WithDialer(busy.Distant(srv).Dial))
			pages := private.NewPager(client, eventstore.AllStreams, 0, eventstore.Category("click"), eventstore.PageSize(10))
			defer pages.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()

			missing := written.Load()
			bound := history.Bound{Client: client}
			var page eventstore.Page
			for !page.End {
				var err error
				page, err = bound.Read(ctx, pages, page.Next)
				require.NoError(t, err)
				missing -= int64(len(page.Events))
			}
			require.LessOrEqual(t, missing, int64(0))
			require.Equal(t, emptyAnswers+1, questions.Load())
		})
	}
}
