package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"strconv"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

// Bid is the only event type of a lot.
type Bid struct {
	Bidder string
	Cents  int64
}

var lotEvents = typed.NewRegistry[Bid](typed.JSON[Bid]("bid-placed"))

// auction serves a web page for each item on sale, where people place bids and watch them arrive.
type auction struct {
	client *eventstore.Client
	lots   *atomicstore.Store[Bid]
}

//go:embed page.html
var pageText string

var page = template.Must(template.New("page").Parse(pageText))

func newAuction(client *eventstore.Client) (http.Handler, error) {
	lots, err := atomicstore.New(client, atomicstore.Config[Bid]{Category: "lot", Events: lotEvents})
	if err != nil {
		return nil, err
	}
	a := &auction{client, lots}

	mux := http.NewServeMux()
	mux.Handle("GET /{$}", http.RedirectHandler("/lots/1", http.StatusFound))
	mux.HandleFunc("GET /lots/{lot}", func(w http.ResponseWriter, r *http.Request) { _ = page.Execute(w, r.PathValue("lot")) })
	mux.HandleFunc("POST /lots/{lot}/bids", a.bid)
	mux.HandleFunc("GET /lots/{lot}/bids", a.follow)
	return mux, nil
}

var errTooLow = errors.New("your bid must be higher than the current one")

// Size limits in bytes, which matter because every bid is cached in memory and sent to every browser.
const (
	maxName = 100
	maxForm = 4096
)

func isName(s string) bool { return s != "" && len(s) <= maxName && utf8.ValidString(s) }

// bid stores a bid if it is higher than all earlier ones, even when many people bid at the same moment.
func (a *auction) bid(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	cents, err := strconv.ParseInt(r.FormValue("cents"), 10, 64)
	bid := Bid{Bidder: r.FormValue("bidder"), Cents: cents}
	if err != nil || bid.Cents < 1 || !isName(bid.Bidder) || !isName(r.PathValue("lot")) {
		const format = "a bid needs a positive number of cents, and the bidder and lot names must be 1 to %d bytes of UTF-8"
		http.Error(w, fmt.Sprintf(format, maxName), http.StatusBadRequest)
		return
	}

	_, err = a.lots.StoreIfValid(r.Context(), r.PathValue("lot"), bid, func(_ context.Context, past []typed.Event[Bid]) error {
		if len(past) > 0 && past[len(past)-1].Value.Cents >= bid.Cents { // the last bid is always the highest
			return errTooLow
		}
		return nil
	})
	switch {
	case errors.Is(err, errTooLow):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, "the bid may not have been stored, please try again", http.StatusServiceUnavailable)
	default:
		_, _ = fmt.Fprintln(w, "you have the highest bid")
	}
}

// follow streams a lot's bids as server-sent events, first the stored ones and then each new one, until the browser
// disconnects. A browser that reconnects sends the ID of the last bid that it received, and gets only the later ones.
func (a *auction) follow(w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	from := eventstore.Start
	if last, err := strconv.ParseUint(r.Header.Get("Last-Event-ID"), 10, 31); err == nil {
		from = eventstore.After(int64(last))
	}

	w.Header().Set("Content-Type", "text/event-stream")
	out := http.NewResponseController(w)
	sub, err := subscription.Open(ctx, a.client, subscription.Config{
		Stream: "lot-" + r.PathValue("lot"),
		From:   from,
		OnNotice: func(n subscription.Notice) {
			// The browser shows bids that the database no longer has, as after a restore. Make it reload.
			if n.Kind == subscription.NoticeBeyond {
				_, _ = fmt.Fprint(w, "event: reload\ndata:\n\n")
				_ = out.Flush()
			}
		},
	})
	if err != nil {
		return // The browser reconnects after an empty response, but gives up for good after an error status.
	}
	defer func() { _ = sub.Close() }()

	_ = out.Flush()
	for e, err := range typed.Events(lotEvents, sub.Events(ctx)) {
		if err != nil {
			return // the browser will reconnect
		}
		data, err := json.Marshal(e.Value)
		if err != nil {
			return
		}
		if _, err := fmt.Fprintf(w, "id: %d\ndata: %s\n\n", e.Original().Number, data); err != nil {
			return
		}
		if err := out.Flush(); err != nil {
			return
		}
	}
}
