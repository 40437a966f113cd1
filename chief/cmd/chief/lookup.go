package main

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/resolver"
)

// The name of a handler is looked up again after quickLookup if a connection or the last lookup has failed. Otherwise it is
// looked up after usualLookup, to find more replicas. The resolver of gRPC waits 30 to 120 s, and only after a failure.
const (
	quickLookup = time.Second
	usualLookup = 10 * time.Second
)

// lookupHost returns the IP addresses of a host. It is a resolver.Builder.
type lookupHost func(ctx context.Context, host string) ([]string, error)

// lookUpWith does not use the method LookupHost, which ignores a cancellation while it waits for a name server. hostResolver.Close
// would wait for it.
func lookUpWith(names *net.Resolver) lookupHost {
	return func(ctx context.Context, host string) (addresses []string, _ error) {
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
				conn.ReportError(err) // gRPC keeps the addresses that it has
				r.ResolveNow(resolver.ResolveNowOptions{})
			} else {
				_ = conn.UpdateState(state) // fails only without addresses
			}
			pause(ctx, quickLookup, nil)
			pause(ctx, usualLookup-quickLookup, r.failed)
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

// pause waits for d, or until ctx ends or wake has a value.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
}

// hostResolver keeps the addresses of one connection up to date.
type hostResolver struct {
	failed  chan struct{} // ResolveNow sends. One value stands for all failures since the last lookup
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// ResolveNow is called by gRPC when a connection has failed.
func (r *hostResolver) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case r.failed <- struct{}{}:
	default:
	}
}

// Close implements resolver.Resolver.
func (r *hostResolver) Close() {
	r.cancel()
	r.running.Wait()
}
