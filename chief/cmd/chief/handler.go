package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/goeventstore/eventstore/chief"
)

// maxResponse is the size limit for a response from the write handler. It is large enough for the largest append.
const maxResponse = 64 << 20

// messageLimit returns the size limit for incoming gRPC messages. It raises the usual limit if necessary, so that the
// largest allowed state fits with 1 MiB to spare for the other fields.
func messageLimit(usual, maxState int) int { return max(usual, maxState+1<<20) }

// newWriter returns a Writer that calls the write handler. It does not wait for a connection, because the write handler
// may start later than chief.
func newWriter(s handlerSettings, tel *telemetry) (w chief.Writer, closeAll func() error, err error) {
	if s.protocol == "http" {
		w, closeAll, err = httpWriter(s, tel)
	} else {
		w, closeAll, err = grpcWriter(s, tel)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("COS_WRITE_SIDE_HOST and COS_WRITE_SIDE_PORT: %w", err)
	}

	if s.useBreaker {
		w = chief.WithBreaker(w, s.breaker)
	}
	return w, closeAll, nil
}

func grpcWriter(s handlerSettings, tel *telemetry) (chief.Writer, func() error, error) {
	p, err := dialHandler(s, lookUpWith(net.DefaultResolver), tel.handler)
	if err != nil {
		return nil, nil, err
	}
	return chief.RemoteWriter(p), p.Close, nil
}

func httpWriter(s handlerSettings, tel *telemetry) (chief.Writer, func() error, error) {
	baseURL, client, closeAll := newHTTPClient(s, tel)
	client.Timeout = s.timeout
	w, err := chief.HTTPWriter(baseURL, client)
	return w, closeAll, err
}

// newHTTPClient returns the base URL of a write or read handler, and a client for calling it. The client ignores proxy
// variables, as the gRPC connections do.
func newHTTPClient(s handlerSettings, tel *telemetry) (baseURL string, client *http.Client, closeAll func() error) {
	base := url.URL{Scheme: "http", Host: net.JoinHostPort(s.host, strconv.Itoa(s.port))}
	if s.tls {
		base.Scheme = "https"
	}

	transport := &http.Transport{
		MaxIdleConnsPerHost: 100,
		IdleConnTimeout:     time.Minute,
		TLSClientConfig:     &tls.Config{},
	}
	return base.String(), &http.Client{Transport: tel.traceCalls(transport)}, func() error {
		transport.CloseIdleConnections()
		return nil
	}
}

// handlerPool spreads the calls to a handler across several gRPC connections, round-robin.
type handlerPool struct {
	connections []*grpc.ClientConn
	calls       atomic.Uint64
	timeout     time.Duration // the time limit for each call
}

// dialHandler creates the gRPC connections to a write or read handler. Each connection balances its calls, round-robin,
// across all IP addresses that lookup returns for the host.
func dialHandler(s handlerSettings, lookup lookupHost, options []grpc.DialOption) (*handlerPool, error) {
	security := insecure.NewCredentials()
	if s.tls {
		security = credentials.NewTLS(&tls.Config{})
	}

	options = append(options,
		grpc.WithTransportCredentials(security),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageLimit(maxResponse, s.maxState))),
		grpc.WithResolvers(lookup),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithNoProxy(), // ignore HTTPS_PROXY, like Chief of State, the server that this program replaces
		// Cap the reconnect backoff at 2 seconds. With gRPC's default of two minutes, a restarted handler could get no
		// commands for that long.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second},
			MinConnectTimeout: 5 * time.Second,
		}),
	)
	if s.keepalive.enabled {
		options = append(options, grpc.WithKeepaliveParams(s.keepalive.parameters()))
	}

	p := &handlerPool{timeout: s.timeout}
	for range s.connections {
		conn, err := grpc.NewClient("dns:///"+net.JoinHostPort(s.host, strconv.Itoa(s.port)), options...)
		if err != nil {
			return nil, errors.Join(err, p.Close())
		}
		p.connections = append(p.connections, conn)
	}
	return p, nil
}

func (p *handlerPool) next() *grpc.ClientConn {
	return p.connections[p.calls.Add(1)%uint64(len(p.connections))]
}

// Invoke sends a unary call over the next connection in the pool, and applies the call timeout.
func (p *handlerPool) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	return p.next().Invoke(ctx, method, args, reply, opts...)
}

// NewStream exists only to satisfy grpc.ClientConnInterface. Handlers have no streaming methods.
func (p *handlerPool) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return p.next().NewStream(ctx, desc, method, opts...)
}

func (p *handlerPool) Close() error {
	var errs []error
	for _, conn := range p.connections {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}
