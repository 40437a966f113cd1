package listener_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// logDelay is how much later than its stream $all shows an event, while people.isLogLate is set.
const logDelay = eventEvery * 9 / 10

// writeOrder appends one event.
func (m *people) writeOrder(client *eventstore.Client, stream, eventType string) {
	isLate := m.isLogLate.Load()
	if isLate {
		m.shownAt.Store(time.Now().Add(logDelay).UnixNano())
	}
	writeTypes(m.t, client, stream, eventType)
	if !isLate {
		return
	}
	for e, err := range client.ReadAll(m.t.Context(), eventstore.End, eventstore.Backward()) {
		if assert.NoError(m.t, err) && e.Original().Stream == stream {
			m.lateLog.hide(e.Position, logDelay)
			return
		}
	}
}

// lateStore keeps a pod from applying an event before $all shows it.
type lateStore struct {
	*leasedTxStore
	model *people
}

func (s lateStore) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.leasedTxStore.Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return lateLease{lease, s.model}, nil
}

type lateLease struct {
	listener.Lease
	model *people
}

func (l lateLease) InTx(ctx context.Context, name string, do txFunc) error {
	time.Sleep(time.Until(time.Unix(0, l.model.shownAt.Load())))
	return l.Lease.(listener.TxStore[*txData]).InTx(ctx, name, do)
}

// dialLateLog returns a connection that applies m.lateLog, because a cluster has no proxy that could intercept requests.
// It understands only the TCP protocol. Over gRPC, the tests of eachLateWrite cover the delay.
func (m *people) dialLateLog(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := m.srv.Dial(ctx, network, addr)
	if err != nil || os.Getenv(string(testenv.GRPC)) != "" {
		return conn, err
	}
	return &lateConn{Conn: conn, log: m.lateLog}, nil
}

type lateConn struct {
	net.Conn
	log *lateLog
}

// Write expects whole frames, which is how the client sends small requests.
func (c *lateConn) Write(b []byte) (int, error) {
	var out []byte
	for frames := messages.NewReader(bytes.NewReader(b), len(b)); ; {
		f, err := frames.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		var credentials []byte
		if err == nil && f.HasCredentials {
			credentials, err = messages.AppendCredentials(nil, string(f.Login), string(f.Password))
		}
		if err == nil {
			out, err = messages.AppendFrame(out, f.ID, credentials, messages.Raw(f.Command, c.log.rewrite(f.Command, f.Body)))
		}
		if err != nil {
			c.log.t.Error(err)
			return 0, err
		}
	}
	_, err := c.Conn.Write(out)
	return len(b), err
}
