package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// copyStreams is the command copy.
type copyStreams struct {
	connection `embed:""`

	Category string `arg:"" help:"Copy the streams whose names begin with CATEGORY and a hyphen."`
	To       string `required:"" placeholder:"TARGET" help:"Server to copy the streams to."`

	to remote
}

// Validate is called by kong.
func (c *copyStreams) Validate() error {
	if err := c.to.resolve("--to", c.To, ""); err != nil {
		return err
	}
	c.to.wait = c.Timeout
	return c.check()
}

// Run copies the streams, and prints how many there are. It reports each stream that cannot be copied.
func (c *copyStreams) Run(ctx context.Context, std streams) error {
	return c.withClient(ctx, std, func(from *eventstore.Client) error {
		return c.to.withClient(ctx, std, func(to *eventstore.Client) error {
			copied, failed := 0, 0
			for stream, err := range eventsrc.CopyStreams(ctx, eventsrc.On(to), eventsrc.On(from).(eventsrc.Lister), c.Category) {
				switch {
				case err == nil:
					copied++
				case stream == "" || ctx.Err() != nil:
					return fmt.Errorf("%d streams were copied; repeat the command to copy the others: %w", copied, err)
				default:
					failed++
					printError(std.err, err)
				}
			}
			err := json.NewEncoder(std.out).Encode(struct {
				Copied int `json:"copied"`
				Failed int `json:"failed"`
			}{copied, failed})
			if failed > 0 {
				err = errors.Join(err, fmt.Errorf("%d of %d streams were not copied", failed, copied+failed))
			}
			return err
		})
	})
}
