package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/server"
)

// salvage implements the salvage command.
type salvage struct {
	DB string `name:"db" required:"" placeholder:"DIR" help:"Directory of the corrupt database. It is not modified."`
	To string `required:"" placeholder:"DIR" help:"New directory for the recovered events."`
}

// Run recovers the events from the database, and prints which events are lost.
func (s *salvage) Run(ctx context.Context, std stdio) error {
	result, err := server.Salvage(ctx, s.DB, s.To)
	if err != nil {
		return err
	}

	for _, damage := range result.Damage {
		_, _ = fmt.Fprintln(std.err, "damaged:", printable(fmt.Sprint(damage)))
	}
	std.done("Recovered %s into %q", counted(result.Events, "event"), s.To)

	out := json.NewEncoder(escapingWriter{std.out})
	for _, lost := range result.Lost {
		err = errors.Join(err, out.Encode(struct {
			Stream string `json:"stream"`
			First  int64  `json:"firstLost"`
			Last   int64  `json:"lastLost"`
		}{lost.Stream, lost.First, lost.Last}))
	}

	return errors.Join(err, out.Encode(struct {
		Folder string `json:"folder"`
		Saved  int64  `json:"savedEvents"`
	}{s.To, result.Events}))
}
