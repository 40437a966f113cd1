// Package browsers_test has the code of how-to/events-to-browsers.md.
package browsers_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/subscription"
)

// sender sends events to browsers.
type sender struct {
	client  *eventstore.Client
	secret  []byte                                  // 32 random bytes, the same in all instances
	mayRead func(r *http.Request, what string) bool // your authorization
}

func (s *sender) addRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /accounts/{id}/events", func(w http.ResponseWriter, r *http.Request) {
		stream := "account-" + r.PathValue("id")
		s.serve(w, r, stream, subscription.Config{Stream: stream, Where: eventstore.ExcludeSystemEvents(), RawLinks: true})
	})
	mux.HandleFunc("GET /accounts/events", func(w http.ResponseWriter, r *http.Request) {
		s.serve(w, r, "all accounts", subscription.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("account")})
	})
}

const keepAlive = 15 * time.Second

// serve answers one request. The string what names the selection of events, for the authorization and the signatures.
func (s *sender) serve(w http.ResponseWriter, r *http.Request, what string, cfg subscription.Config) {
	if !s.mayRead(r, what) {
		http.Error(w, "forbidden", http.StatusForbidden)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no") // tells nginx not to buffer the response

	err := s.follow(r.Context(), w, what, cfg, r.Header.Get("Last-Event-ID"))
	if errors.Is(err, eventstore.ErrStreamDeleted) {
		err = send(w, "event: deleted\ndata:\n\n")
	}
	if err != nil && r.Context().Err() == nil {
		log.Printf("send the events of %q: %v", what, err) // the browser will reconnect
	}
}

// follow sends the events after lastID until the browser disconnects or something fails.
func (s *sender) follow(ctx context.Context, w http.ResponseWriter, what string, cfg subscription.Config, lastID string) error {
	opening, cancel := context.WithTimeout(ctx, keepAlive)
	defer cancel()
	at, canResume, err := s.find(opening, what, cfg.Stream, lastID)
	if err != nil {
		return err
	}
	greeting := "event: reset\nid:\ndata:\n\n" // the empty ID makes the browser forget its last ID
	if canResume {
		cfg.From, greeting = at, ": resumed\n\n"
	} else {
		lastID = ""
	}
	sub, err := subscription.Open(opening, s.client, cfg)
	if err != nil {
		return err
	}
	defer sub.Close()

	for text := greeting; ; {
		if err := send(w, text); err != nil {
			return err
		}
		waiting, cancel := context.WithTimeout(ctx, keepAlive)
		e, err := sub.Recv(waiting)
		isIdle := waiting.Err() != nil && ctx.Err() == nil
		cancel()

		switch {
		case err != nil && !isIdle:
			return err
		case err != nil, s.id(what, e) == lastID: // there is no event, or the browser has it
			text = ": keep-alive\n\n"
		default:
			data, err := json.Marshal(map[string]string{"stream": e.Event.Stream, "type": e.Event.Type, "data": string(e.Event.Data)})
			if err != nil {
				return err
			}
			text = fmt.Sprintf("id: %s\ndata: %s\n\n", s.id(what, e), data)
		}
	}
}

// send writes text to the browser at once. It fails if the browser takes more than a minute to accept it.
func send(w http.ResponseWriter, text string) error {
	control := http.NewResponseController(w)
	if err := control.SetWriteDeadline(time.Now().Add(time.Minute)); err != nil {
		return err
	}
	if _, err := io.WriteString(w, text); err != nil {
		return err
	}
	return control.Flush()
}

// id returns the ID under which the browser gets an event, in the form "at 5|signature|UUID of the event".
func (s *sender) id(what string, e eventstore.ResolvedEvent) string {
	at := eventstore.At(e.Original().Number)
	if e.All {
		at = eventstore.AtPosition(e.Position)
	}
	return s.signed(what, at) + e.Original().ID.String()
}

func (s *sender) signed(what string, at eventstore.Checkpoint) string {
	mac := hmac.New(sha256.New, s.secret)
	fmt.Fprintf(mac, "%q %s", what, at)
	return fmt.Sprintf("%s|%x|", at, mac.Sum(nil)[:16])
}

// find returns the checkpoint at the browser's last event, and whether the server still has that event.
func (s *sender) find(ctx context.Context, what, stream, lastID string) (at eventstore.Checkpoint, found bool, err error) {
	place, _, _ := strings.Cut(lastID, "|")
	isCheckpoint := at.UnmarshalText([]byte(place)) == nil
	want := s.signed(what, at)
	if !isCheckpoint || len(lastID) < len(want) || !hmac.Equal([]byte(lastID[:len(want)]), []byte(want)) {
		return at, false, nil
	}

	e, err := s.client.ReadEvent(ctx, stream, at, eventstore.RawLinks())
	_, isRefused := errors.AsType[*eventstore.ServerError](err) // as for a position at which no event begins
	switch {
	case isRefused, errors.Is(err, eventstore.ErrEventNotFound), errors.Is(err, eventstore.ErrStreamNotFound):
		return at, false, nil
	case err != nil:
		return at, false, err
	}
	return at, s.id(what, e) == lastID, nil
}
