package main

import (
	"context"
	"io"
	"net/http"
	"time"

	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
)

// The readiness check pings the event store every pingInterval. A ping that takes longer than pingTimeout fails.
const (
	pingTimeout  = 3 * time.Second
	pingInterval = time.Second
)

// services lists the service names that gRPC health checks can ask about. The empty name means the whole server.
var services = []string{"", "chief_of_state.v1.ChiefOfStateService"}

// watchHealth pings the event store periodically and publishes the result as the gRPC health status. It runs until ctx
// is done or stop is called.
func watchHealth(ctx context.Context, client *eventstore.Client, state *health.Server) (stop func()) {
	check := func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, pingTimeout)
		defer cancel()
		status := grpc_health_v1.HealthCheckResponse_SERVING
		if client.Ping(ctx) != nil {
			status = grpc_health_v1.HealthCheckResponse_NOT_SERVING
		}
		for _, name := range services {
			state.SetServingStatus(name, status)
		}
	}

	check(ctx)
	return parallel.Start(ctx, func(ctx context.Context) {
		ticker := time.NewTicker(pingInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				check(ctx)
			}
		}
	})
}

// healthHandler serves the liveness and readiness probes for containers, at the same paths as Chief of State.
func healthHandler(state *health.Server) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /alive", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "OK\n")
	})
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, r *http.Request) {
		reply, err := state.Check(r.Context(), &grpc_health_v1.HealthCheckRequest{})
		if err != nil || reply.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
			http.Error(w, "not ready", http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "OK\n")
	})
	return mux
}
