package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/goeventstore/eventstore"
)

// ping implements the ping command.
type ping struct {
	connection `embed:""`
}

// Validate is called by kong.
func (p *ping) Validate() error { return p.check() }

// Run pings the server, and prints its address and the round-trip time.
func (p *ping) Run(ctx context.Context, std stdio) error {
	return p.withClient(ctx, std, func(c *eventstore.Client) error {
		start := time.Now()
		if err := c.Ping(ctx); err != nil {
			return err
		}
		took := time.Since(start)

		return json.NewEncoder(std.out).Encode(struct {
			Addr         string  `json:"addr"`
			Milliseconds float64 `json:"milliseconds"`
		}{c.State().Addr, float64(took.Microseconds()) / 1000})
	})
}
