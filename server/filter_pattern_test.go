package server

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
)

// slowPattern selects slowType. Each match uses up a whole budget, but stays below the limit.
const slowPattern = `^(?!(a+)+$)a`

var slowType = strings.Repeat("a", 17) + "!"

// ofTypes writes an event of each type to the stream s, in one commit.
func (p *peer) ofTypes(types ...string) {
	p.t.Helper()
	m := &messages.Append{Stream: "s", Expected: core.ExpectAny}
	for _, name := range types {
		m.Events = append(m.Events, messages.NewEvent{ID: uuid.New(), Type: name})
	}
	require.Equal(p.t, messages.WriteEventsCompleted, p.call(m).command)
}

// logConsumer records the numbers of the events that a group on $all delivers.
type logConsumer struct {
	groupservice.Member
	numbers chan int64
}

func (c *logConsumer) Deliver(e *groups.Event, _ int) { c.numbers <- e.Record.Number }
func (c *logConsumer) Drop()                          { c.Dropped() }

func (n *node) groupWhere(t *testing.T, f *groups.Filter) {
	t.Helper()
	settings := usualGroup("$all")
	settings.Log = &groups.LogSettings{Filter: f}
	n.group(t, settings)
}

func (n *node) consumeLog(t *testing.T) *logConsumer {
	t.Helper()
	c := &logConsumer{numbers: make(chan int64, 100)}
	c.Member = groupservice.Member{Session: c, Consumer: groups.Consumer{ID: groups.ID(uuid.New()), GRPC: true, Window: 100, Receiver: c}}
	result, err := n.groups.Connect("$all", "g", &c.Member, func(string, bool) error { return nil })
	require.NoError(t, err)
	require.Equal(t, groupservice.Connected, result)
	return c
}

// received returns all events that the group delivers without acks.
func (c *logConsumer) received() (numbers []int64) {
	for synctest.Wait(); len(c.numbers) > 0; {
		numbers = append(numbers, <-c.numbers)
	}
	return numbers
}

func TestStoredGroupsKeepTheSyntaxOfGo(t *testing.T) {
	for _, pattern := range []string{`^(?P<n>ab)$`, `^a[[:alpha:]]$`, `^\Qab\E`, `^a\w$`} {
		synctest.Test(t, func(t *testing.T) {
			n := speaking(t, Dialect41())
			n.groupWhere(t, &groups.Filter{ByType: true, Regexp: pattern}) // without DotNet, as earlier releases store it
			n.groups.StopAll()
			require.NoError(t, n.groups.Load())
			c := n.consumeLog(t)
			n.peer(t).ofTypes("aä", "ab", "a]")
			require.Equal(t, []int64{1}, c.received(), pattern)
		})
	}
}

func TestANewGroupKeepsTheSyntaxOfDotNetWhenItIsLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := speaking(t, Dialect41())
		n.groupWhere(t, &groups.Filter{ByType: true, Regexp: `^(?!ab)a\w$`, DotNet: true})
		n.groups.StopAll()
		require.NoError(t, n.groups.Load())
		c := n.consumeLog(t)
		n.peer(t).ofTypes("aä", "ab", "a]")
		require.Equal(t, []int64{0}, c.received())
	})
}

// One lock guards all groups, so a group with a slow pattern releases it whenever its budget is spent.
func TestAGroupWithSlowMatchesLosesNothingWhenItYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := speaking(t, Dialect41())
		n.peer(t).ofTypes(slowType, slowType, slowType)
		n.groupWhere(t, &groups.Filter{ByType: true, Regexp: slowPattern, DotNet: true})
		c := n.consumeLog(t)
		require.Equal(t, []int64{0, 1, 2}, c.received())
		n.peer(t).ofTypes(slowType, "b", slowType, slowType)
		require.Equal(t, []int64{3, 5, 6}, c.received(), "the group reads the new events that its turn had no time for")
		n.peer(t).ofTypes("ab")
		require.Equal(t, []int64{7}, c.received())
	})
}

// Slow matches yield to other requests. On the real clock, a busy machine could take such a match past its limit of a second.
func TestSlowMatchesEndAPageEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := speaking(t, Dialect{Filtered: true}).peer(t)
		p.ofTypes(slowType, slowType, slowType)
		got, pages := p.everyPage(&pb.FilteredReadAllEvents{
			MaxCount: proto.Int32(100), Filter: filterOf(pb.Filter_EventType, pb.Filter_Regex, slowPattern),
		}, false)
		require.Equal(t, []string{"0@s", "1@s", "2@s"}, got)
		require.GreaterOrEqual(t, pages, 4, "the match of another event can end a page too")
	})
}

// BenchmarkFilteredPage reads a page of 4,096 events over TCP.
func BenchmarkFilteredPage(b *testing.B) {
	for name, pattern := range map[string]string{
		"all": `^[^\$]`, "few": `^Order(Placed|Paid)7$`, "python": `^(?!(\$.+$|PersistentConfig\d+$|Result$))`,
	} {
		b.Run(name, func(b *testing.B) {
			_, conn := dialServer(b, Config{Dialect: Dialect{Filtered: true}})
			r := messages.NewReader(conn, 256<<10)
			credentials, err := messages.AppendCredentials(nil, "admin", "changeit")
			require.NoError(b, err)
			ask := func(m messages.Request) messages.Command {
				request, err := messages.AppendFrame(nil, messages.ID{1}, credentials, m)
				require.NoError(b, err)
				_, err = conn.Write(request)
				require.NoError(b, err)
				f, err := r.Next()
				require.NoError(b, err)
				return f.Command
			}
			write := &messages.Append{Stream: "bench", Expected: core.ExpectAny}
			for i := range 4096 {
				write.Events = append(write.Events, messages.NewEvent{ID: uuid.New(), Type: fmt.Sprint("OrderPlaced", i%100), Data: make([]byte, 100)})
			}
			ask(write)
			read := messages.Of(messages.FilteredReadAllEventsForward, &pb.FilteredReadAllEvents{
				MaxCount: proto.Int32(4096), Filter: filterOf(pb.Filter_EventType, pb.Filter_Regex, pattern),
			})
			for b.Loop() {
				require.Equal(b, messages.FilteredReadAllEventsForwardCompleted, ask(read))
			}
		})
	}
}

func TestAGroupThatItsFilterStoppedKeepsItsParkedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := speaking(t, Dialect41())
		n.groupWhere(t, &groups.Filter{ByType: true, Regexp: `^(?=(?:ab|t)*$)`, DotNet: true})
		c, p := n.consumeLog(t), n.peer(t)
		p.appended("s", core.ExpectAny, "a")
		require.Equal(t, []int64{0}, c.received())
		n.groups.Nak([]byte("$all::g"), messages.ID(c.ID), []uuid.UUID{eventID("a")}, groups.Park, "")
		p.ofTypes(strings.Repeat("ab", 100_000)) // the match exceeds its memory limit
		synctest.Wait()
		require.Error(t, c.FilterError())

		result, reason := n.groups.Replay(adminUser, "$all", "g", -1)
		synctest.Wait()
		require.EqualValues(t, 1, n.groups.ParkedCount("$all", "g"))
		require.Equal(t, groupservice.Failed, result)
		require.Contains(t, reason, "takes too long")
	})
}
