package typed_test

import (
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

type orderLine struct {
	Article string
	Count   int
	Price   float64
}

type plainOrder struct {
	Customer, Street, City string
	At                     time.Time
	Lines                  []orderLine
}

type orderWithID struct {
	Order plainOrder
	ID    uuid.UUID
}

type signedUp struct {
	Customer string
	Name     string `personal:"Customer"`
	Email    string `personal:"Customer"`
	Address  string `personal:"Customer"`
}

var (
	timedEvents = typed.NewRegistry[any](typed.JSON[plainOrder]("plain"), typed.JSON[orderWithID]("id"), typed.JSON[signedUp]("signed-up"))
	anOrder     = plainOrder{"Ann", "Main Street 1", "Springfield", time.Now(), []orderLine{{"chair", 4, 49.5}, {"table", 1, 199}}}
	aSignUp     = signedUp{"7", "Ann Smith", "ann@example.com", "1 Main Street, Springfield"}
)

// codecCase is one call of the registry, and the same work with encoding/json. Only the cases AES also encrypt by hand.
type codecCase struct {
	name          string
	allocations   float64 // the most that the registry may need
	typed, byHand func() error
}

func codecCases(tb testing.TB) []codecCase {
	tb.Helper()
	r := timedEvents.Personal(typed.CachedKeys(typed.MemoryKeys(), time.Hour))
	cause := eventstore.ResolvedEvent{Event: &eventstore.Event{
		ID:       uuid.New(),
		Metadata: []byte(`{"$causationId":"` + uuid.NewString() + `","$correlationId":"` + uuid.NewString() + `"}`),
	}}

	encoding := encodingCase("personal", 32, r, aSignUp)
	decoding := decodingCase(tb, "personal", 16, r, aSignUp)
	key := typed.NewKey()
	var sealed []byte
	require.NoError(tb, sealByHand(key, aSignUp, &sealed))

	return []codecCase{
		encodingCase("plain", 4, timedEvents, anOrder),
		encodingCase("uuid", 5, timedEvents, orderWithID{anOrder, uuid.New()}),
		encoding,
		{
			name:        "Encode/cause",
			allocations: 22,
			typed:       func() error { return timedEvents.Encode(anOrder).CausedBy(cause).With("user", "ann")[0].Err() },
			byHand:      func() error { return encodeWithCause(anOrder, cause.Event) },
		},
		decodingCase(tb, "plain", 6, timedEvents, anOrder),
		decoding,
		{"Encode/AES", encoding.allocations, encoding.typed, func() error { return sealByHand(key, aSignUp, new([]byte)) }},
		{"Decode/AES", decoding.allocations, decoding.typed, func() error { return openByHand(key, sealed, new(signedUp)) }},
	}
}

// sealedSignUp is the least that a program can store to encrypt each field on its own.
type sealedSignUp struct {
	Customer             string
	Name, Email, Address []byte
}

func newGCM(key typed.Key) cipher.AEAD {
	block, _ := aes.NewCipher(key[:32])
	gcm, _ := cipher.NewGCMWithRandomNonce(block)
	return gcm
}

func sealByHand(key typed.Key, v signedUp, into *[]byte) (err error) {
	gcm := newGCM(key)
	seal := func(text string) []byte { return gcm.Seal(nil, nil, []byte(text), nil) }
	*into, err = json.Marshal(sealedSignUp{v.Customer, seal(v.Name), seal(v.Email), seal(v.Address)})
	return err
}

func openByHand(key typed.Key, data []byte, into *signedUp) error {
	var sealed sealedSignUp
	err := json.Unmarshal(data, &sealed)

	gcm := newGCM(key)
	open := func(value []byte) string {
		text, failed := gcm.Open(nil, nil, value, nil)
		err = cmp.Or(err, failed)
		return string(text)
	}
	*into = signedUp{sealed.Customer, open(sealed.Name), open(sealed.Email), open(sealed.Address)}
	return err
}

func TestAllocCodec(t *testing.T) {
	testenv.SkipUnderRace(t)
	for _, c := range codecCases(t) {
		require.NoError(t, c.typed(), c.name)
		require.LessOrEqual(t, testing.AllocsPerRun(100, func() { _ = c.typed() }), c.allocations, c.name)
	}
}

func encodingCase(name string, allocations float64, r *typed.Registry[any], v any) codecCase {
	return codecCase{
		name:        "Encode/" + name,
		allocations: allocations,
		typed:       func() error { return r.Encode(v)[0].Err() },
		byHand: func() error {
			_, err := json.Marshal(v)
			return err
		},
	}
}

func encodeWithCause(v any, cause *eventstore.Event) error {
	var metadata struct {
		Causation   string `json:"$causationId"`
		Correlation string `json:"$correlationId"`
		User        string `json:"user"`
	}
	if err := json.Unmarshal(cause.Metadata, &metadata); err != nil {
		return err
	}
	metadata.Causation = cause.ID.String()
	metadata.User = "ann"

	if _, err := json.Marshal(metadata); err != nil {
		return err
	}
	_, err := json.Marshal(v)
	return err
}

func decodingCase[T any](tb testing.TB, name string, allocations float64, r *typed.Registry[any], v T) codecCase {
	tb.Helper()
	plaintext, err := json.Marshal(v)
	require.NoError(tb, err)
	encoded := r.Encode(v)[0]
	stored := eventstore.ResolvedEvent{Event: &eventstore.Event{Type: encoded.Type, JSON: true, Data: encoded.Data}}

	return codecCase{
		name:        "Decode/" + name,
		allocations: allocations,
		typed: func() error {
			_, err := r.Decode(stored)
			return err
		},
		byHand: func() error { return json.Unmarshal(plaintext, new(T)) },
	}
}

// BenchmarkCodec runs the registry and code by hand in turns, and reports the ratio of their median turns.
func BenchmarkCodec(b *testing.B) {
	const callsPerTurn = 50
	turn := func(b *testing.B, call func() error) time.Duration {
		b.Helper()
		start := time.Now()
		for range callsPerTurn {
			if err := call(); err != nil {
				b.Fatal(err)
			}
		}
		return time.Since(start)
	}

	for _, c := range codecCases(b) {
		b.Run(c.name, func(b *testing.B) {
			var ours, theirs []time.Duration
			for b.Loop() {
				ours = append(ours, turn(b, c.typed))
				theirs = append(theirs, turn(b, c.byHand))
			}
			b.ReportMetric(float64(median(ours))/callsPerTurn, "ns/op")
			b.ReportMetric(float64(median(ours))/float64(median(theirs)), "×hand")
			b.ReportMetric(testing.AllocsPerRun(100, func() { _ = c.typed() }), "allocations")
		})
	}
}

func median(times []time.Duration) time.Duration {
	slices.Sort(times)
	return times[len(times)/2]
}

// BenchmarkListener runs a typed listener and a loop over ReadStream with json.Unmarshal in turns. Both times include
// the work of the server, which is in this process.
func BenchmarkListener(b *testing.B) {
	b.Run("small", func(b *testing.B) { benchmarkListener(b, orderLine{"chair", 4, 49.5}) })
	b.Run("order", func(b *testing.B) { benchmarkListener(b, anOrder) })
}

func benchmarkListener[T any](b *testing.B, v T) {
	b.Helper()
	r := typed.NewRegistry[T](typed.JSON[T]("event"))
	const events, perAppend = 50_000, 1000
	client := eventstoretest.Run(b, eventstoretest.InMemory()).Client(b)
	for range events / perAppend {
		_, err := client.Append(b.Context(), "orders", eventstore.Any, r.Encode(slices.Repeat([]T{v}, perAppend)...))
		require.NoError(b, err)
	}

	listen := func() {
		ctx, stop := context.WithCancel(b.Context())
		defer stop()
		l, err := listener.New(client, listener.Config{Name: "orders", Stream: "orders", NoLease: true},
			typed.Handler(r, func(_ context.Context, e typed.Event[T]) error {
				if e.Event.Number == events-1 {
					stop()
				}
				return nil
			}))
		require.NoError(b, err)
		require.NoError(b, l.Run(ctx))
	}
	loop := func() {
		for e, err := range client.ReadStream(b.Context(), "orders", eventstore.Start) {
			if err != nil || json.Unmarshal(e.Event.Data, new(T)) != nil {
				b.Fatal("cannot read an event:", err)
			}
		}
	}

	var ours, theirs []time.Duration
	for b.Loop() {
		ours = append(ours, timeOf(listen))
		theirs = append(theirs, timeOf(loop))
	}
	b.ReportMetric(float64(median(ours))/events, "ns/op")
	b.ReportMetric(float64(median(ours))/float64(median(theirs)), "×loop")
}

func timeOf(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}
