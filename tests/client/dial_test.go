package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// The first frame of every connection has the name of the client and says that it supports event numbers of 64 bits. It
// has no password.
func TestFirstFrameIdentifiesTheClient(t *testing.T) {
	for name, opts := range map[string][]eventstore.Option{
		"billing":                 {eventstore.WithName("billing")},
		filepath.Base(os.Args[0]): nil, // the program's
		"of the target, ä":        {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				connections := 0
				l := &line{Network: scripted.Listen(t, func(p *scripted.Peer) {
					connections++
					f := p.Want(messages.IdentifyClient)
					var m pb.IdentifyClient
					require.NoError(t, (messages.Reply{Body: f.Body}).Unmarshal(&m))
					require.EqualValues(t, 1, m.GetVersion())
					require.Equal(t, name, m.GetConnectionName())
					require.Empty(t, f.Password)
					p.Send(messages.ClientIdentified, f.ID, "")
					alive(p, func(f messages.Frame) bool { p.Send(messages.Pong, f.ID, ""); return true })
				})}
				target := "tcp://admin:secret@" + scripted.Addr
				if opts != nil && len(opts) == 0 {
					target += "?name=of+the+target,+%C3%A4"
				}
				c, err := eventstore.Connect(t.Context(), target, append(opts, eventstore.WithDialer(l.Dial))...)
				require.NoError(t, err)
				require.NoError(t, c.Ping(t.Context()))
				l.cut()
				require.NoError(t, c.Ping(t.Context()))
				require.NoError(t, c.Close())
				synctest.Wait()
				require.Equal(t, 2, connections)
			})
		})
	}
}

// A real server logs a TLS handshake on its plain port as a framing error.
func TestASilentServerGetsNoTLSProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var connections sync.WaitGroup
		_, err := eventstore.Connect(t.Context(), "tcp://db.test:1113", eventstore.WithDialer(func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			connections.Go(func() {
				sent, _ := io.ReadAll(far)
				assert.False(t, bytes.HasPrefix(sent, []byte{0x16, 0x03}), "a TLS handshake")
			})
			return near, nil
		}))
		require.ErrorContains(t, err, "heartbeat")
		connections.Wait()
	})
}

// The leader works, but this client cannot reach it. The client uses a follower for the calls that a follower can
// handle, and connects to the leader as soon as possible.
func TestAnUnreachableLeaderIsReplacedByAFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		p.set(func(n map[string]*playedNode) { n["n1"].away = true })
		c := p.connect()
		require.Contains(t, []string{"n2:1113", "n3:1113"}, c.State().Addr)
		require.NoError(t, c.Ping(t.Context()))
		time.AfterFunc(time.Minute, func() { p.set(func(n map[string]*playedNode) { n["n1"].away = false }) })
		_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.Equal(t, "n1:1113", c.State().Addr)
	})
}

// The client translates the addresses from gossip and those that nodes report as the leader. It does not connect to an
// address for which the function returns an error.
func TestAdvertisedAddressesAreTranslated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		inside := func(n map[string]*playedNode) { // the nodes advertise other names
			for _, n := range n {
				n.gossip, n.hint = "Master in1, Slave in2, Slave in3", "in1"
			}
		}
		p.set(inside)
		var refused atomic.Value
		refused.Store("")
		translate := eventstore.WithAddressTranslation(func(addr string) (string, error) {
			if addr == refused.Load() || !strings.HasPrefix(addr, "in") {
				return "", errors.New("not one of ours")
			}
			return strings.TrimPrefix(addr, "i"), nil
		})
		c := p.connect(translate)
		require.Equal(t, "in1:1113", c.State().Addr, "State has the advertised address")
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 1, p.dials("n1:1113"))

		// The address of a single node is not translated, but that of the leader, which the node reports, is.
		d, err := eventstore.Connect(t.Context(), "tcp://n2:1113", eventstore.WithDialer(p.Dial), translate)
		require.NoError(t, err)
		_, err = d.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.Equal(t, "in1:1113", d.State().Addr)
		require.NoError(t, d.Close())

		refused.Store("in1:1113")
		before := p.dials("n1:1113", "in1:1113")
		e := p.connect(translate)
		require.Contains(t, []string{"in2:1113", "in3:1113"}, e.State().Addr)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		_, err = e.Append(ctx, "s", eventstore.Any, numbered(1))
		require.ErrorIs(t, err, eventstore.ErrNotLeader)
		require.Equal(t, before, p.dials("n1:1113", "in1:1113"), "the client does not connect to the refused address")

		refused.Store("")
		p.set(func(n map[string]*playedNode) { n["n3"].dead = true })
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(ctx, "gossip://n1", eventstore.WithDialer(p.Dial),
			eventstore.WithAddressTranslation(func(string) (string, error) { return "n3:1113", nil }))
		require.ErrorContains(t, err, "connect to in1:1113")
		require.ErrorContains(t, err, "(translated to n3:1113)")
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(ctx, "gossip://n1", eventstore.WithDialer(p.Dial), eventstore.WithAddressTranslation(nil))
		require.ErrorContains(t, err, "WithAddressTranslation: the function is nil")
	})
}

// The certificate of a node must be valid for its advertised host, not for the translated one.
func TestTLSToATranslatedMember(t *testing.T) {
	keys, trust, _ := certificate(t)
	srv, err := server.Start(server.Config{Secure: "127.0.0.1:0", TLS: keys})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	where := strings.TrimPrefix(srv.SecureURL(), "tls://")
	_, port, _ := strings.Cut(where, ":")
	for host, fits := range map[string]bool{"example.com": true, "example.org": false} {
		seed := gossipOf(t, func() string {
			return fmt.Sprintf(`{"members":[{"state":"Leader","isAlive":true,"externalTcpIp":%q,"externalSecureTcpPort":%s}]}`, host, port)
		})
		c, err := eventstore.Connect(t.Context(), "gossip://"+seed+"?gossip=http", eventstore.WithTLS(trust),
			eventstore.WithAddressTranslation(func(string) (string, error) { return where, nil }))
		if !fits {
			require.ErrorIs(t, err, eventstore.ErrRefused)
			require.ErrorContains(t, err, "not accepted for example.org")
			continue
		}
		require.NoError(t, err)
		require.Equal(t, "example.com:"+port, c.State().Addr)
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Close())
	}
}
