package grpcapi_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server"
)

func TestAGroupThatStartsWhereNoRecordBeginsDropsItsConsumers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	from := func(p int64) string { return fmt.Sprintf("all{position{commit:%d prepare:%[1]d}}", p) }
	dropped := func(t *testing.T, g *groupTest) {
		t.Helper()
		r := g.join(groupOnAll, 10)
		require.False(t, r.receive(nil), "it gets no message")
		r.endsWith(rpc.Canceled, "persistent-subscription-dropped")
	}
	var first int64
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{DB: dir})
		first = g.add("s", 1, 1).Position.Commit
		g.add("s", 1, 1)
		g.ok(g.change("Create", from(first+1), ""))
		dropped(t, g)
		g.add("s", 1, 1)
		dropped(t, g)
	})
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{DB: dir})
		dropped(t, g)
		g.ok(g.change("Update", from(first), ""))
		r := g.join(groupOnAll, 1)
		r.ack(r.gets("0@s")...)
		r.gets("1@s")
		synctest.Wait()
		g.ok(g.change("Update", from(first+1), ""))
		g.join(groupOnAll, 1).gets("1@s") // the checkpoint counts, and not the start
	})
}
