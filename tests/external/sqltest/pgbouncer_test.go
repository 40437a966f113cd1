package sqltest

import (
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// pooler gives each transaction of its clients the next connection to PostgreSQL, as PgBouncer does in transaction mode
// with server_round_robin = 1. Like PgBouncer before 1.21, it does not know prepared statements.
type pooler struct {
	idle     chan *pgproto3.Frontend // connections to PostgreSQL between two transactions; it has room for all
	greeting []pgproto3.BackendMessage
}

// behindPooler returns the same database behind a pooler with this number of connections.
func behindPooler(t *testing.T, d database, connections int) database {
	t.Helper()
	p := &pooler{idle: make(chan *pgproto3.Frontend, connections)}
	for range connections {
		c, err := pgconn.Connect(t.Context(), d.source)
		require.NoError(t, err)
		server, err := c.Hijack()
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, server.Conn.Close()) })
		p.idle <- server.Frontend
		p.greeting = []pgproto3.BackendMessage{&pgproto3.AuthenticationOk{}}
		for name, value := range server.ParameterStatuses {
			p.greeting = append(p.greeting, &pgproto3.ParameterStatus{Name: name, Value: value})
		}
		p.greeting = append(p.greeting, &pgproto3.ReadyForQuery{TxStatus: 'I'})
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() { // after the clients were closed
		require.NoError(t, l.Close())
		serving.Wait()
	})
	serving.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer func() { _ = client.Close() }()
				p.serve(pgproto3.NewBackend(client, client))
			})
		}
	})
	d.source = fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", l.Addr().(*net.TCPAddr).Port)
	return d
}

func (p *pooler) serve(client *pgproto3.Backend) {
	first, err := client.ReceiveStartupMessage()
	if _, ok := first.(*pgproto3.StartupMessage); !ok || err != nil {
		return // for example a request to cancel a statement
	}
	for _, m := range p.greeting {
		client.Send(m)
	}
	if client.Flush() != nil {
		return
	}
	var server *pgproto3.Frontend // of the current transaction
	for {
		m, err := client.Receive()
		if _, ends := m.(*pgproto3.Terminate); ends || err != nil {
			if server != nil {
				server.Send(&pgproto3.Query{String: "ROLLBACK"})
				_ = p.forward(server, nil)
			}
			return
		}
		if server == nil {
			server = <-p.idle
		}
		server.Send(m)
		switch m.(type) {
		case *pgproto3.Query, *pgproto3.Sync:
			if p.forward(server, client) {
				server = nil
			}
		}
	}
}

// forward sends the requests that wait to PostgreSQL, and the replies to the client, if there is one. If that ends the
// transaction, the connection is idle again, and forward returns true.
func (p *pooler) forward(server *pgproto3.Frontend, client *pgproto3.Backend) (idle bool) {
	if server.Flush() != nil {
		return false
	}
	for {
		m, err := server.Receive()
		if err != nil {
			return false
		}
		if client != nil {
			client.Send(m)
		}
		if ready, last := m.(*pgproto3.ReadyForQuery); last {
			if idle = ready.TxStatus == 'I'; idle {
				p.idle <- server // m belongs to it, and changes from now on
			}
			break
		}
	}
	if client != nil {
		_ = client.Flush() // the next Receive returns an error, too
	}
	return idle
}
