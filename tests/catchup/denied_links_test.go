package catchup

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// readerOfAll returns a client of a user who may read $all, but not the stream $secret.
func (w *world) readerOfAll(t *testing.T, opts ...es.Option) *es.Client {
	t.Helper()
	_, err := w.writer.SetMetadata(t.Context(), es.AllStreams, es.Any, es.StreamMetadata{ACL: &es.ACL{Read: []string{"ops"}}})
	require.NoError(t, err)
	w.write(t, "$secret", 1, 1)
	return w.far(t, w.AdminURL(), append(opts, es.WithCredentials("ops", "changeit"))...)
}

func (w *world) link(t *testing.T, stream string, targets ...string) {
	t.Helper()
	var links []es.EventData
	for _, target := range targets {
		links = append(links, es.EventData{Type: "$>", Data: []byte(target)})
	}
	_, err := w.writer.Append(t.Context(), stream, es.Any, links)
	require.NoError(t, err)
}

func clones(t *testing.T, read events) (all []es.ResolvedEvent) {
	t.Helper()
	for e, err := range read {
		require.NoError(t, err)
		all = append(all, e.Clone())
	}
	return all
}

func TestALinkThatTheFilterDropsCannotFailARead(t *testing.T) {
	for _, dialect := range []server.Dialect{server.Dialect41(), server.Dialect50()} {
		inWorld(t, dialect, func(t *testing.T, w *world) {
			user, ctx := w.readerOfAll(t), t.Context()
			for i := range 3 {
				w.write(t, stream, 1, 1)
				w.link(t, "other", "0@$secret")
				w.link(t, "account-links", fmt.Sprint(i, "@", stream), "0@missing", "not a link")
			}
			tx, err := w.writer.StartTransaction(ctx, "account-2", es.Any)
			require.NoError(t, err)
			require.NoError(t, tx.Write(ctx, []es.EventData{{Type: "happened"}, {Type: "$>", Data: []byte("0@" + stream)}}))
			_, err = tx.Commit(ctx)
			require.NoError(t, err)
			w.link(t, "other", "0@$secret")

			starts := []es.Checkpoint{}
			for _, e := range clones(t, w.writer.ReadAll(ctx, es.Start, es.StreamPrefix("other", "account-2"))) {
				starts = append(starts, e.Checkpoint(), es.AtPosition(e.Position))
			}
			for _, where := range []es.Filter{es.Category("account"), es.StreamPrefix("account-")} {
				for edge, opts := range map[es.Checkpoint][]es.ReadOption{
					es.Start: {where, es.PageSize(3), es.Borrowed()},
					es.End:   {where, es.Backward()},
				} {
					for _, from := range append(slices.Clone(starts), edge) {
						want := clones(t, w.writer.ReadAll(ctx, from, opts...))
						require.Equal(t, want, clones(t, user.ReadAll(ctx, from, opts...)), "from %v toward the other side than %v", from, edge)
					}
				}
				want := mustNames(t, w.writer.ReadAll(ctx, es.Start, where))
				require.Equal(t, want, mustNames(t, subscribed(forAWhile(t), user, subscription.Config{Stream: es.AllStreams, Where: where})))
			}

			_, err = names(user.ReadAll(ctx, es.Start, es.StreamPrefix("other")))
			require.ErrorIs(t, err, es.ErrAccessDenied, "a link that the filter selects")
			require.ErrorContains(t, err, "read with RawLinks")
		})
	}
}

func TestADeniedLinkCostsFewRequests(t *testing.T) {
	inWorld(t, server.Dialect41(), func(t *testing.T, w *world) {
		var hook calls
		user := w.readerOfAll(t, es.WithHooks(&hook))
		const links, largestPage = 5000, 2048
		w.write(t, stream, 1, 1)
		w.link(t, "other", slices.Repeat([]string{"0@$secret"}, links)...)
		w.link(t, "favorites", slices.Repeat([]string{"0@" + stream}, links)...)
		require.Len(t, mustNames(t, user.ReadAll(t.Context(), es.Start, es.StreamPrefix("favorites"))), links)
		hook.mu.Lock()
		defer hook.mu.Unlock()
		require.Less(t, hook.started, largestPage+20, "only the links of one page are read one by one")
	})
}
