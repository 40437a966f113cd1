package conn_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

const packetSize = 200

// slowLink writes ten packets per second.
type slowLink struct{ net.Conn }

func (l slowLink) Write(b []byte) (int, error) {
	for packet := range slices.Chunk(b, packetSize) {
		time.Sleep(100 * time.Millisecond)
		if _, err := l.Conn.Write(packet); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// serverTLS returns a configuration that sends records of the largest size.
func serverTLS(t *testing.T) *tls.Config {
	public, key, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	require.NoError(t, err)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, DynamicRecordSizingDisabled: true}
}

// The server sends for ten seconds, and must hear from the client in each of them. Then it hangs, which the client
// notices after the usual time.
func TestDataThatArrivesSlowlyKeepsTheConnection(t *testing.T) {
	const header = 22
	for name, test := range map[string]struct {
		frames, size int
		hasTLS       bool
	}{
		"a large frame":              {1, 100 * packetSize, false},
		"a large frame with TLS":     {1, 100 * packetSize, true},
		"a whole frame in each read": {100, packetSize, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				frame, err := messages.AppendFrame(nil, messages.ID{1}, nil, messages.Raw(messages.Pong, make([]byte, test.size-header)))
				require.NoError(t, err)
				peers := make(chan *scripted.Peer, 1)
				gaveUp := make(chan time.Time, 1)
				cfg := dialer(scripted.Listen(t, func(p *scripted.Peer) {
					p.Conn = slowLink{p.Conn}
					if test.hasTLS {
						p.Conn = tls.Server(p.Conn, serverTLS(t))
					}
					p.Reader = messages.NewReader(p.Conn, 0)
					p.Send(messages.ClientIdentified, p.Want(messages.IdentifyClient).ID, "")
					peers <- p
					for p.Conn.SetReadDeadline(time.Now().Add(time.Second)) == nil {
						if _, err := p.Reader.Next(); err != nil {
							break
						}
					}
					gaveUp <- time.Now()
					<-t.Context().Done()
				}))
				if test.hasTLS {
					cfg.TLS = &tls.Config{InsecureSkipVerify: true}
				}
				c, err := conn.Dial(t.Context(), cfg)
				require.NoError(t, err)
				defer c.Close()
				_, err = (<-peers).Conn.Write(bytes.Repeat(frame, test.frames))
				require.NoError(t, err)
				require.Empty(t, gaveUp, "the client was silent for a second")
				hung := time.Now()
				<-c.Done()
				require.EqualValues(t, test.frames, c.LateFrames())
				require.ErrorIs(t, c.Err(), conn.ErrHeartbeatTimeout)
				require.Equal(t, 3500*time.Millisecond, time.Since(hung))
			})
		})
	}
}

// lateWriter returns from each write only after its reply has arrived, as on a busy machine.
type lateWriter struct{ net.Conn }

func (w lateWriter) Write(b []byte) (int, error) {
	defer time.Sleep(time.Millisecond)
	return w.Conn.Write(b)
}

func TestAnIdleClientSendsNoEarlyReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const heartbeats = 5
		var sent []messages.Command
		done := make(chan struct{})
		network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			for len(sent) < heartbeats {
				f := p.Next()
				sent = append(sent, f.Command)
				if len(sent) == 1 {
					time.Sleep(2 * time.Millisecond) // this write alone returns in time
				}
				p.Send(messages.HeartbeatResponse, f.ID, "")
			}
			close(done)
			scripted.Drain(p)
		}))
		cfg := dialer(network)
		cfg.Dial = func(ctx context.Context, kind, addr string) (net.Conn, error) {
			nc, err := network.Dial(ctx, kind, addr)
			return lateWriter{nc}, err
		}
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		defer c.Close()
		<-done
		require.Equal(t, slices.Repeat([]messages.Command{messages.HeartbeatRequest}, heartbeats), sent)
	})
}
