package main

import "github.com/jdextraze/go-gesclient/client"

// The code with go-gesclient in docs/how-to/migrate.md. It is only compiled.
func _(conn client.Connection, apply func([]byte), event *client.EventData) error {
	version := client.ExpectedVersion_NoStream
	for next, end := 0, false; !end; {
		task, err := conn.ReadStreamEventsForwardAsync("order-7", next, 500, false, nil)
		if err != nil {
			return err
		}
		if err := task.Wait(); err != nil {
			return err
		}
		slice := task.Result().(*client.StreamEventsSlice)
		for _, e := range slice.Events() { // a missing stream has no events
			apply(e.Event().Data())
			version = e.OriginalEventNumber()
		}
		next, end = slice.NextEventNumber(), slice.IsEndOfStream()
	}
	task, err := conn.AppendToStreamAsync("order-7", version, []*client.EventData{event}, nil)
	if err != nil {
		return err
	}
	return task.Wait()
}
