package calls

import (
	"context"
	"fmt"
	"strconv"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// BenchmarkCall records outside effects, each in a stream of its own or all in one. By hand, a replay repeats the effect.
func BenchmarkCall(b *testing.B) {
	effect := func(context.Context, string) (any, error) { return Deposited{1}, nil }

	for name, call := range map[string]func(ctx context.Context, s *eventsrc.Stream[any], key, id string) (eventsrc.Result, error){
		"library": func(ctx context.Context, s *eventsrc.Stream[any], key, id string) (eventsrc.Result, error) {
			return s.Call(ctx, key, id, effect)
		},
		"by hand": func(ctx context.Context, s *eventsrc.Stream[any], key, id string) (eventsrc.Result, error) {
			outcome, _ := effect(ctx, id)
			return s.Save(ctx, key, s.Insert(outcome).With(eventsrc.Once(id)))
		},
	} {
		for _, keys := range []string{"new", "one"} {
			b.Run(fmt.Sprintf("keys=%s/%s", keys, name), func(b *testing.B) {
				stream := eventsrc.NewStream(eventsrc.On(startServer(b, 0)()), "account", accountEvents)

				for i := 0; b.Loop(); i++ {
					id, key := strconv.Itoa(i), "7"
					if keys == "new" {
						key = id
					}
					result, err := call(b.Context(), stream, key, id)
					require.NoError(b, err)
					require.False(b, result.Repeated)
				}
			})
		}
	}
}

// BenchmarkDeleteAggregate closes and deletes aggregates that are not cached. By hand, that can remove an erasure.
func BenchmarkDeleteAggregate(b *testing.B) {
	type view = *eventsrc.View[any, Balance]
	closing := func(eventsrc.State[Balance]) ([]any, error) { return []any{Closed{}}, nil }

	for name, remove := range map[string]func(ctx context.Context, client *eventstore.Client, accounts view, key string) error{
		"library": func(ctx context.Context, _ *eventstore.Client, accounts view, key string) error {
			return accounts.Delete(ctx, key, closing)
		},
		"by hand": func(ctx context.Context, client *eventstore.Client, accounts view, key string) error {
			closed, err := accounts.UpdateState(ctx, key, closing)
			if err == nil {
				_, err = client.Delete(ctx, "account-"+key, eventstore.ExpectedVersion(closed.Sequence))
			}
			return err
		},
	} {
		for _, events := range []int{10, 10_000} {
			b.Run(fmt.Sprintf("events=%d/%s", events, name), func(b *testing.B) {
				client := startServer(b, 0)()
				accounts := newAccounts(eventsrc.On(client), nil)

				eachNewStream(b, client, events, func(key string) error { return remove(b.Context(), client, accounts, key) })
			})
		}
	}
}

// BenchmarkDeleteStream measures Client.Delete. HardDelete is the same request without the read of the ACL.
func BenchmarkDeleteStream(b *testing.B) {
	type method = func(*eventstore.Client, context.Context, string, eventstore.ExpectedVersion, ...eventstore.CallOption) (
		eventstore.WriteResult, error)

	for name, remove := range map[string]method{"soft": (*eventstore.Client).Delete, "hard": (*eventstore.Client).HardDelete} {
		b.Run(name, func(b *testing.B) {
			client := startServer(b, 0)()

			eachNewStream(b, client, 1, func(key string) error {
				_, err := remove(client, b.Context(), "account-"+key, 0)
				return err
			})
		})
	}
}

// eachNewStream measures f, and gives it a new account with some events each time.
func eachNewStream(b *testing.B, client *eventstore.Client, events int, f func(key string) error) {
	b.Helper()
	for i := 0; b.Loop(); i++ {
		b.StopTimer()
		key := strconv.Itoa(i)
		seed(b, client, key, events)
		b.StartTimer()

		require.NoError(b, f(key))
	}
}

// BenchmarkReplace decodes an ordinary event with a registry that replaces others.
func BenchmarkReplace(b *testing.B) {
	event := accountEvents.EventForTest("account-7", Deposited{1}).ResolvedEvent

	for _, replaced := range []int{0, 1, 1000} {
		b.Run(fmt.Sprintf("replaced=%d", replaced), func(b *testing.B) {
			registry := accountEvents
			for range replaced {
				registry = registry.Replace("account-7", uuid.New(), Deposited{2})
			}

			for b.Loop() {
				if decoded, err := registry.Decode(event); err != nil || decoded.Value != (Deposited{1}) {
					b.Fatal(decoded.Value, err)
				}
			}
		})
	}
}

// BenchmarkErase erases a key and tells the read models. By hand, that can revive a deleted aggregate.
func BenchmarkErase(b *testing.B) {
	for name, erase := range map[string]func(ctx context.Context, client *eventstore.Client, keys typed.Keys, person string) error{
		"library": func(ctx context.Context, client *eventstore.Client, keys typed.Keys, person string) error {
			return accountEvents.Personal(keys).Erase(ctx, person, client, "erasure-"+person, Closed{})
		},
		"by hand": func(ctx context.Context, client *eventstore.Client, keys typed.Keys, person string) error {
			err := keys.Erase(ctx, person)
			if err == nil {
				_, err = client.Append(ctx, "erasure-"+person, eventstore.Any, accountEvents.Encode(Closed{}))
			}
			return err
		},
	} {
		b.Run(name, func(b *testing.B) {
			client := startServer(b, 0)()
			keys := typed.StreamKeys(client, "key")

			for i := 0; b.Loop(); i++ {
				b.StopTimer()
				person := strconv.Itoa(i)
				_, err := keys.Key(b.Context(), person)
				require.NoError(b, err)
				b.StartTimer()

				require.NoError(b, erase(b.Context(), client, keys, person))
			}
		})
	}
}
