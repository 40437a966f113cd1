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
	"github.com/goeventstore/eventstore/messages"
)

// logDelay is how much later than its stream $all shows an event, while people.isLogLate is set.
const logDelay = eventEvery * 2 / 3

// writeOrder appends one event.
func (m *people) writeOrder(client *eventstore.Client, stream, eventType string) {
	isLate := m.isLogLate.Load()
	if isLate {
		m.shownAt.Store(time.Now().Add(logDelay).UnixNano())
	}
	written, err := client.AppendOne(m.t.Context(), stream, eventstore.Any, eventstore.EventData{Type: eventType})
	assert.NoError(m.t, err)
	if isLate {
		m.lateLog.hide(written.Position, logDelay)
	}
}

// awaitLog keeps a pod from applying an event before $all shows it.
func (m *people) awaitLog() { time.Sleep(time.Until(time.Unix(0, m.shownAt.Load()))) }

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
		if !assert.NoError(c.log.t, err) {
			return 0, err
		}
	}
	_, err := c.Conn.Write(out)
	return len(b), err
}
