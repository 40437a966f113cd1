package main

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// handler is the HTTP interface of the accounts.
type handler struct{ accounts *accountView }

func newHandler(accounts *accountView) http.Handler {
	h := handler{accounts}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /accounts/{account}", h.get)
	mux.HandleFunc("GET /accounts/{account}/history", h.history)
	mux.HandleFunc("POST /accounts/{account}/deposit", h.change(deposit))
	mux.HandleFunc("POST /accounts/{account}/withdraw", h.change(withdraw))
	return mux
}

// get returns the account after its last event, whichever process has stored it. With eventsrc.Seen, Get could return an
// older state from memory, and then the status 304 would be wrong.
func (h handler) get(w http.ResponseWriter, r *http.Request) {
	account, err := h.accounts.Get(r.Context(), r.PathValue("account"))
	switch {
	case err != nil:
		fail(w, err)
	case account.Status != eventsrc.StatusValue:
		http.NotFound(w, r)
	default:
		w.Header().Set("ETag", account.Token().ETag())
		if err := checkConditions(r, account.Token()); err != nil {
			fail(w, err)
			return
		}
		reply(w, account.Value)
	}
}

// pastAccount is an account after one of its events.
type pastAccount struct {
	Account
	Time time.Time `json:"time"` // of the event
}

// history returns the account after each of its events.
func (h handler) history(w http.ResponseWriter, r *http.Request) {
	var all []pastAccount
	for account, err := range h.accounts.History(r.Context(), r.PathValue("account"), eventstore.Start) {
		if err != nil {
			fail(w, err)
			return
		}
		all = append(all, pastAccount{account.Value, account.Time})
	}
	if all == nil {
		http.NotFound(w, r)
		return
	}
	reply(w, all)
}

// most is the highest number of cents in a request, so that no sum is too large for an int64.
const most = 1_000_000_000

// change returns the handler of requests that change an account by a number of cents.
func (h handler) change(decide func(cents int64) decision) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Cents int64 }
		if err := json.NewDecoder(io.LimitReader(r.Body, 1000)).Decode(&body); err != nil || body.Cents < 1 || body.Cents > most {
			http.Error(w, `the request needs a number of cents from 1 to 1000000000, such as {"cents":500}`, http.StatusBadRequest)
			return
		}
		key := r.PathValue("account")
		account, err := h.accounts.UpdateState(r.Context(), key, func(now eventsrc.State[Account]) ([]Event, error) {
			// No other process can store an event between this check and the new event.
			if err := checkConditions(r, now.Token()); err != nil {
				return nil, err
			}
			return decide(body.Cents)(now.Value)
		})
		if err != nil {
			fail(w, err)
			return
		}
		w.Header().Set("ETag", account.Token().ETag())
		w.Header().Set("Content-Location", "/accounts/"+url.PathEscape(key)) // the ETag belongs to this page
		reply(w, account.Value)
	}
}

func reply(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(value)
}

func fail(w http.ResponseWriter, err error) {
	var condition *unmet
	switch {
	case errors.As(err, &condition) && condition.status == http.StatusNotModified:
		w.WriteHeader(condition.status) // this reply has no body
	case errors.As(err, &condition):
		http.Error(w, condition.reason, condition.status)
	case errors.Is(err, errFunds):
		http.Error(w, err.Error(), http.StatusConflict)
	case errors.Is(err, eventstore.ErrArgument): // such as a key that is too long
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		http.Error(w, "the database did not answer; if you wanted to change the account, read it before you try again", http.StatusServiceUnavailable)
	}
}
