package chaos_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// soundSagaHistory is a short run without faults. An order is billed twice, reminded and paid, and another expires.
func soundSagaHistory() *sagaHistory {
	began := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	second := func(n int) time.Time { return began.Add(time.Duration(n) * time.Second) }
	h := &sagaHistory{began: began, processes: []processRecord{{release: firstRelease, ran: timeSpan{began, second(200)}}}}

	add := func(at int, name, category, key, eventType string, fact shopFact) {
		e := loggedFact{shopFact: fact, name: name, stream: category + "-" + key, key: key, eventType: eventType, created: second(at)}
		h.log = append(h.log, e)
	}
	bill := func(at int, name, confirmation string) {
		charge := shopFact{Command: "charge", Cause: name, Text: "key of " + name}
		h.requests = append(h.requests, providerRequest{shopFact: charge, order: "1", at: second(at), isServed: true})

		add(at, name, "order", "1", "billed", shopFact{})
		add(at, "debit of "+name, "ledger", "house", "noted", shopFact{Command: "debit", Cause: name})
		add(at, "credit of "+name, "ledger", "house", "noted", shopFact{Command: "credit", Cause: name})
		add(at, "charge of "+name, "payment", "1", "charged", charge)
		add(at, "end of "+name, "order", "1", confirmation, shopFact{Command: "confirm", Cause: "charge of " + name})
	}

	add(0, "past", "order", "1", "billed", shopFact{})
	add(0, "start", "deploy", "1", "deployed", shopFact{Text: beforeNew, Release: firstRelease})
	add(0, "started", "deploy", "1", "deployed", shopFact{Text: afterNew, Release: firstRelease})
	add(1, "sold out", "order", "1", "placed", shopFact{Text: "lamp"})
	add(1, "time 1", "order", "1", "moved", shopFact{At: second(40)})
	add(28, "reminder 1", "order", "1", "reminded", shopFact{Release: firstRelease})
	bill(39, "first", "paid")
	add(45, "refill", "stock", "lamp", "stocked", shopFact{})
	bill(50, "second", "refused")
	add(60, "time 2", "order", "2", "moved", shopFact{At: second(80)})
	add(68, "reminder 2", "order", "2", "reminded", shopFact{Release: firstRelease})
	add(80, "expiry", "order", "2", "expired", shopFact{})
	return h
}

func (h *sagaHistory) place(name string) int {
	return slices.IndexFunc(h.log, func(e loggedFact) bool { return e.name == name })
}

func (h *sagaHistory) remove(name string) loggedFact {
	i := h.place(name)
	e := h.log[i]
	h.log = slices.Delete(h.log, i, i+1)
	return e
}

func (h *sagaHistory) insertAfter(name string, e loggedFact) {
	h.log = slices.Insert(h.log, h.place(name)+1, e)
}

func (h *sagaHistory) delay(name string, by time.Duration) {
	e := &h.log[h.place(name)]
	e.created = e.created.Add(by)
}

// The oracle must find each mistake that is put into a correct history.
func TestTheOracleOfSagasFindsMistakes(t *testing.T) {
	mistakes := []struct {
		want  string
		alter func(h *sagaHistory)
	}{
		{"", func(*sagaHistory) {}},
		{"twice", func(h *sagaHistory) { h.insertAfter("expiry", h.log[h.place("debit of first")]) }},
		{"credit for second is missing", func(h *sagaHistory) { h.remove("credit of second") }},
		{"has overtaken", func(h *sagaHistory) { h.insertAfter("credit of first", h.remove("debit of first")) }},
		{"no state has refused it", func(h *sagaHistory) { h.insertAfter("started", h.remove("refill")) }},
		{"debit for first has overtaken reserve", func(h *sagaHistory) {
			h.insertAfter("refill", loggedFact{Command: "reserve", Cause: "sold out", stream: "stock-lamp"})
		}},
		{"precedes the start", func(h *sagaHistory) { h.insertAfter("started", loggedFact{Command: "debit", Cause: "past"}) }},
		{"two idempotency keys", func(h *sagaHistory) { h.requests[0].Text = "another" }},
		{"no provider has given", func(h *sagaHistory) { h.requests[0].isServed = false }},
		{"was called before", func(h *sagaHistory) { h.requests[1].at = h.began }},
		{"without a fault", func(h *sagaHistory) { h.delay("end of second", 9*time.Second) }},
		{"1ms early", func(h *sagaHistory) { h.delay("expiry", -time.Millisecond) }},
		{"had to be stored by 1m20.1s", func(h *sagaHistory) { h.delay("expiry", 101*time.Millisecond) }},
		{"expired of order-2", func(h *sagaHistory) { h.remove("expiry") }},
		{"was repeated", func(h *sagaHistory) { h.insertAfter("reminder 2", h.log[h.place("reminder 2")]) }},
		{"has not waited for confirm", func(h *sagaHistory) {
			h.insertAfter("charge of first", loggedFact{stream: "order-1", eventType: "expired", created: h.began.Add(40 * time.Second)})
		}},
	}

	for _, m := range mistakes {
		t.Run(m.want, func(t *testing.T) {
			h := soundSagaHistory()
			m.alter(h)
			for i := range h.log {
				h.log[i].index = i
			}

			problem := h.findProblem()
			require.Contains(t, problem, m.want)
			require.Equal(t, m.want == "", problem == "", problem)
		})
	}
}
