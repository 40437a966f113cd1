package admin_test

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// likeARealOldServer returns an Admin for a proxy that has no gRPC, and that unescapes a path before the server parses it.
// So ? and # end the path, and / and \ split a name.
func (s *fixture) likeARealOldServer() *admin.Admin {
	l, err := s.network.Listen("tcp", "127.0.0.1:2114")
	require.NoError(s, err)
	proxy := &httputil.ReverseProxy{
		Transport: &http.Transport{DialContext: s.network.Dial, DisableKeepAlives: true},
		Rewrite: func(r *httputil.ProxyRequest) {
			path := strings.ReplaceAll(r.In.URL.Path, `\`, "/")
			if i := strings.IndexAny(path, "?#"); i >= 0 {
				path = path[:i]
			}
			r.Out.URL, r.Out.Host = &url.URL{Scheme: "http", Host: "127.0.0.1:2113", Path: path, RawQuery: r.In.URL.RawQuery}, ""
		},
	}
	front := &http.Server{Handler: proxy}
	go func() { _ = front.Serve(l) }()
	s.Cleanup(func() { require.NoError(s, front.Close()) })
	return s.adminOf("http://admin:changeit@127.0.0.1:2114")
}

// The groups with odd names must not get the figures of the group g of the stream a, or replay its messages.
func TestNamesThatAServerMisreads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newFixture(t, server.Config{}, false), t.Context()
		s.append("a", 9)
		s.create("a", "g")
		s.park("a", "g", "other")
		alone := s.likeARealOldServer()
		s.admin = alone.WithClient(s.client)
		for _, names := range [][2]string{{"a?x", "g"}, {"a#x", "g"}, {"a/x", "g"}, {`a\x`, "g"}, {"a", "g?x"}, {"a", "g/info#"}} {
			stream, name := names[0], names[1]
			if stream != "a" {
				s.append(stream, 9)
			}
			s.create(stream, name, func(c *persistent.Settings) { c.From, c.MaxRetries = eventstore.At(2), 4 })
			g := s.group(stream, name)
			require.Equal(t, "7", lagOf(g), names)
			require.Equal(t, 4, g.Settings.MaxRetries)

			s.park(stream, name, "x", "x", "x")
			require.Equal(t, "0..7", lagOf(s.group(stream, name)), names)
			require.NoError(t, s.admin.DiscardParkedUpTo(ctx, stream, name, 1))
			n, err := s.admin.ParkedCount(ctx, stream, name)
			require.NoError(t, err)
			require.EqualValues(t, 2, n)
			parked, err := s.admin.Parked(ctx, stream, name, 10)
			require.NoError(t, err)
			require.Len(t, parked, 2)
			require.ErrorIs(t, s.admin.ReplayParked(ctx, stream, name), admin.ErrUnsupported)
			_, err = s.admin.Group(ctx, stream, name+"typo")
			require.ErrorIs(t, err, admin.ErrNotFound)
			require.NotErrorIs(t, err, admin.ErrUnsupported)

			_, err = alone.Group(ctx, stream, name)
			require.ErrorContains(t, err, "cannot address names")
			_, err = alone.ParkedCount(ctx, stream, name)
			require.ErrorContains(t, err, "cannot address names")
			all, err := alone.GroupsOf(ctx, stream)
			require.NoError(t, err)
			g = &all[len(all)-1]
			require.Equal(t, name+" 0+", g.Name+" "+lagOf(g))
		}
		n, _ := s.group("a", "g").Parked()
		require.EqualValues(t, 1, n)
	})
}
