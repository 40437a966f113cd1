package saga

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

// The literals of this file are stored formats. Never change them.

// addCause stores the event from which the IDs in this file are made.
func (w *world) addCause() {
	w.t.Helper()
	cause := events.Encode(won{})
	cause[0].ID = uuid.MustParse("0198c0de-0000-7000-8000-000000000001")
	_, err := w.client.Append(w.t.Context(), "lot-7", eventstore.Any, cause)
	require.NoError(w.t, err)
}

func (w *world) addRecord(stream, eventType, data string) {
	w.t.Helper()
	_, err := w.client.AppendOne(w.t.Context(), stream, eventstore.Any, eventstore.JSONEvent(eventType, json.RawMessage(data)))
	require.NoError(w.t, err)
}

func (w *world) endOfLog() eventstore.Checkpoint {
	w.t.Helper()
	last, err := w.client.LastEvent(w.t.Context(), eventstore.AllStreams)
	require.NoError(w.t, err)
	return last.Checkpoint()
}

var positions = regexp.MustCompile(`C:\d+/P:\d+`)

// records returns the types and the data of a stream's events, with P for each position.
func (w *world) records(stream string) (all []string) {
	w.t.Helper()
	for _, e := range w.read(stream) {
		all = append(all, e.Type+" "+positions.ReplaceAllString(string(e.Data), "P"))
	}
	return all
}

func TestTheStoredFormOfTheIDsOfCommands(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var idempotencyKey string
		rules := func(r *replica) []Rule {
			return []Rule{
				On(r.lots, r.mails, func(c *Step, _ typed.Event[won]) {
					c.Append(r.mails, "a", []any{mailed{}})
					c.Append(r.mails, "a", []any{mailed{}})
					c.Append(r.mails, "b", []any{mailed{}}, OncePerStream())
				}),
				Call(r.lots, r.payments, time.Minute, func(_ context.Context, _ typed.Event[won], key string) (any, error) {
					idempotencyKey = key
					return charged{}, nil
				}),
			}
		}

		r := w.start(both(rules, sellPerBid()))
		w.addCause()
		r.waitIdle().stop()

		require.Equal(t, "$saga/0f47e616-d8b3-5a03-92ae-625368ec13eb", requestIDOf(t, w.read("mail-a")[0]))
		require.Equal(t, "$saga/5bd5f78b-0073-5f94-8fd1-80b0a1ab5806", requestIDOf(t, w.read("mail-a")[1]))
		require.Equal(t, "$saga/1425a25f-8430-5e70-bac0-4e0e7e5a27fc", requestIDOf(t, w.read("mail-b")[0]))
		require.Equal(t, "$saga/3fcf71db-eaaa-5971-903c-8f91ecf668f5", requestIDOf(t, w.read("payment-7")[0]))
		require.Equal(t, "b6b35f0d-adac-5eb0-b511-dad89586a73f", idempotencyKey)
		require.Equal(t, []string{"$saga-noop {}"}, w.records("saga_noop-s/7f5753e5-10dd-5d35-9e0c-d371f5dda6df"))
	})
}

const idOfExpiry = "$saga/f338b595-15de-510f-878a-5444c9d681d7/"

func TestTheStoredFormOfADecision(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.add("lot-new", bid{}, set{time.Now()})
		w.setDue("decided", 0)
		_, err := w.client.Append(t.Context(), "lot-decided", 0, events.Encode(expired{}).With("eventsrcRequest", idOfExpiry+"0"))
		require.NoError(t, err)

		w.finish(expiry)
		require.Equal(t, idOfExpiry+"1", requestIDOf(t, w.read("lot-new")[2]))
		w.requireTypes("lot-decided", "set expired")
	})
}

func TestTheStoredFormOfTheRoster(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.finish(both(mailWhen[won], chargeWhenWon(succeeds)))
		w.start(mailWhen[won])
		time.Sleep(time.Second)

		const start = `$saga-steps {"origin":946684800000,"steps":`
		all := w.records("saga_steps-s")
		require.Equal(t, []string{
			`$saga-steps {}`,
			start + `{"lot/won/mail":{"since":"after P"},"lot/won/payment":{"since":"after P"}}}`,
			start + `{"lot/won/mail":{"since":"after P","listener":"s","at":"after P"},` +
				`"lot/won/payment":{"since":"after P","listener":"s/to-payment","at":"after P"}}}`,
			start + `{"lot/won/mail":{"since":"after P","listener":"s"},"lot/won/payment":{"since":"after P","listener":"s/to-payment"}}}`,
			start + `{"lot/won/mail":{"since":"after P","listener":"s"},"lot/won/payment":{"since":"after P","at":"after P"}}}`,
		}, all)
	})
}

func TestAStoredRosterIsObeyed(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		w.addRecord("saga_steps-s", "$saga-steps", `{}`)
		w.add("lot-before", won{})
		since := w.endOfLog()
		w.add("lot-had", won{})
		at := w.endOfLog()
		w.add("lot-missed", won{})

		w.addRecord("saga_steps-s", "$saga-steps", fmt.Sprintf(`{"origin":946684800000,"laterKey":1,"steps":{
			"lot/won/mail":{"since":%q,"at":%q},
			"lot/won/payment":{"since":%[1]q,"listener":"s"}}}`, since, at))
		w.saveCheckpoint("s", w.endOfLog())
		w.finish(both(mailWhen[won], chargeAs("")))

		w.requireTypes("mail-before", "")
		w.requireTypes("mail-had", "")
		w.requireTypes("mail-missed", "mailed")
		w.requireTypes("payment-missed", "")
	})
}

func TestARosterThatIsDamagedIsRefused(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.start(mailWhen[won]).waitIdle()
		r.stop()
		w.addUnknown("saga_steps-s")
		_, err := New(t.Context(), r.client, Config{Name: "s"}, mailWhen[won](r)...)
		require.ErrorContains(t, err, "4@saga_steps-s is not a record of a saga")

		require.NoError(t, w.client.TruncateBefore(t.Context(), "saga_steps-s", 1))
		_, err = New(t.Context(), r.client, Config{Name: "s"}, mailWhen[won](r)...)
		require.ErrorContains(t, err, `"saga_steps-s" has lost its records`)

		_, err = w.client.Delete(t.Context(), "saga_steps-s", eventstore.Any)
		require.NoError(t, err)
		w.add("lot-2", won{})
		w.finish(mailWhen[won])
		w.requireTypes("mail-2", "mailed")
	})
}

func TestTheStoredFormOfAListOfDeadlines(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.setDue("7", time.Hour)
		r := w.start(expiry).waitIdle()
		build := r.deadlines[0].running.Load().build
		w.add("lot-7", set{})
		time.Sleep(5 * time.Second)

		start := `$saga-deadlines {"origin":946684800000,"build":"` + build + `","first":0,`
		require.Equal(t, []string{
			start + `"open":0,"at":"after P","scan":"start"}`,
			start + `"open":0,"at":"after P","scan":"start"}`,
			start + `"open":1,"at":"after P","times":{"7":946688400001}}`,
			start + `"open":0,"at":"after P","times":{"7":0}}`,
		}, w.records(listOfExpiry))
	})
}

func TestAStoredListOfDeadlinesIsUsed(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.addRecord("saga_steps-s", "$saga-steps", `{}`)
		head := fmt.Sprintf(`{"origin":946684800000,"build":"of another program","first":1,"open":1000000000000,"at":%q,"laterKey":1,`, w.endOfLog())
		w.addRecord(listOfExpiry, "$saga-deadlines", strings.Replace(head, `"first":1`, `"first":0`, 1)+`"times":{"obsolete":946688400001}}`)
		w.addRecord(listOfExpiry, "$saga-deadlines", head+`"times":{"7":946688400001,"8":946688400001}}`)
		w.addRecord(listOfExpiry, "$saga-deadlines", head+`"times":{"8":0}}`)

		r := w.start(expiry).waitIdle()
		require.Equal(t, []string{"7"}, r.deadlines[0].times.keys())
	})
}

func TestTheStoredFormOfTheReportOfADeadline(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.setDue("open", time.Hour)
		w.setDue("7", time.Second)
		w.start(func(r *replica) []Rule {
			return []Rule{Deadline(r.lots, "due", lot.due, func(lot, time.Time) []any { panic(errors.New("a bug")) })}
		})
		time.Sleep(time.Minute)

		reports := w.records("listener_report-s/lot/due")
		require.Equal(t, `checkpoint {"at":"after P","listener":{"name":"s/lot/due","stream":"$all","filter":{"category":"lot"},`+
			`"deadlines":{"open":2,"overdue":1,"failing":1},"error":"lot-7: the handler panicked: a bug"}}`, reports[len(reports)-1])
	})
}
