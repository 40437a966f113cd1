package main

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/resolver"

	"github.com/goeventstore/eventstore/internal/base/wake"
)

// These intervals control how often a handler's host name is resolved. lookupRetryInterval applies after a failed
// connection or lookup. Otherwise lookupInterval applies, to discover new replicas. gRPC's own resolver is unsuitable:
// it resolves again only after a failure, and waits 30 to 120 s.
const (
	lookupRetryInterval = time.Second
	lookupInterval      = 10 * time.Second
)

// lookupHost is a function that resolves a host name to IP addresses. It implements gRPC's resolver.Builder.
type lookupHost func(ctx context.Context, host string) ([]string, error)

// lookUpWith returns a cancelable lookup function that uses the given resolver.
func lookUpWith(names *net.Resolver) lookupHost {
	return func(ctx context.Context, host string) (addresses []string, _ error) {
		// Avoid Resolver.LookupHost, which ignores cancellation while it waits for a name server. Closing the gRPC
		// connection would block until the lookup returns.
		found, err := names.LookupIPAddr(ctx, host)
		for _, address := range found {
			addresses = append(addresses, address.String())
		}
		return addresses, err
	}
}

// Scheme implements resolver.Builder.
func (lookupHost) Scheme() string { return "dns" }

// Build implements resolver.Builder.
func (lookup lookupHost) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	host, port, err := net.SplitHostPort(target.Endpoint())
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	r := &hostResolver{failed: make(chan struct{}, 1), cancel: cancel}
	r.running.Go(func() {
		for ctx.Err() == nil {
			if state, err := lookup.state(ctx, host, port); err != nil {
				conn.ReportError(err) // gRPC keeps using the previous addresses
				r.ResolveNow(resolver.ResolveNowOptions{})
			} else {
				_ = conn.UpdateState(state) // fails only if the address list is empty
			}

			sleep(ctx, lookupRetryInterval, nil)
			sleep(ctx, lookupInterval-lookupRetryInterval, r.failed)
		}
	})
	return r, nil
}

func (lookup lookupHost) state(ctx context.Context, host, port string) (state resolver.State, err error) {
	addresses, err := lookup(ctx, host)
	for _, address := range slices.Sorted(slices.Values(addresses)) {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: net.JoinHostPort(address, port)})
	}
	return state, err
}

// sleep waits for d. It returns early if ctx is done or it receives from wake.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
}

// hostResolver controls the goroutine that keeps the IP addresses of one gRPC connection up to date.
type hostResolver struct {
	failed  chan struct{} // ResolveNow sends here to request an early lookup; one slot, so requests coalesce
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// ResolveNow requests an early lookup without blocking. gRPC calls it when a connection has failed.
func (r *hostResolver) ResolveNow(resolver.ResolveNowOptions) {
	wake.Up(r.failed)
}

// Close implements resolver.Resolver.
func (r *hostResolver) Close() {
	r.cancel()
	r.running.Wait()
}
