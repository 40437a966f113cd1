package typed_test

import (
	"log/slog"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/typed"
)

type (
	emailOf[ID any] struct {
		Customer ID
		Email    string `personal:"Customer"`
	}

	customerID struct{ uuid.UUID }
	accountID  uuid.UUID
)

func (id accountID) MarshalText() ([]byte, error) {
	return []byte("account-" + uuid.UUID(id).String()), nil
}

func (id *accountID) UnmarshalText(text []byte) error {
	return (*uuid.UUID)(id).UnmarshalText([]byte(strings.TrimPrefix(string(text), "account-")))
}

const zeroIDError = `level=ERROR msg="an event has personal data, but the ID of the person is zero" type=e field=Email`

// encodeTwice encodes an event with a new registry.
func encodeTwice[T any](t *testing.T, keys typed.Keys, event T) {
	t.Helper()
	events := typed.NewRegistry[any](typed.JSON[T]("e")).Personal(keys)
	for _, e := range events.Encode(event, event) {
		require.NoError(t, e.Err())
	}
}

// defaultLogOf returns what encodeTwice writes to the default logger.
func defaultLogOf[T any](t *testing.T, event T) string {
	t.Helper()
	var log locked.Text
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	encodeTwice(t, typed.MemoryKeys(), event)
	return log.String()
}

func TestZeroIDOfAPersonIsLoggedOnce(t *testing.T) {
	type (
		Owner     struct{ Customer uuid.UUID }
		embedding struct {
			*Owner
			contact
		}
	)
	const email = "ann@example.com"
	for name, log := range map[string]string{
		"UUID":             defaultLogOf(t, emailOf[uuid.UUID]{Email: email}),
		"pointer to event": defaultLogOf(t, &emailOf[uuid.UUID]{Email: email}),
		"pointer to UUID":  defaultLogOf(t, emailOf[*uuid.UUID]{new(uuid.UUID), email}),
		"interface":        defaultLogOf(t, emailOf[any]{uuid.Nil, email}),
		"named array":      defaultLogOf(t, emailOf[accountID]{Email: email}),
		"named struct":     defaultLogOf(t, emailOf[customerID]{Email: email}),
		"valid NullUUID":   defaultLogOf(t, emailOf[uuid.NullUUID]{uuid.NullUUID{Valid: true}, email}),
		"embedded structs": defaultLogOf(t, embedding{new(Owner), contact{email}}),
	} {
		require.Equal(t, 1, strings.Count(log, zeroIDError), name)
		require.NotContains(t, log, email, name)
	}
}

func TestZeroIDIsNotLoggedForValidIDsOrWithoutData(t *testing.T) {
	type guest struct {
		Customer uuid.UUID
		Phones   []string `personal:"Customer"`
		Home     *address `personal:"Customer"`
	}
	const email = "ann@example.com"
	require.Empty(t, defaultLogOf(t, emailOf[uuid.UUID]{uuid.New(), email}))
	require.Empty(t, defaultLogOf(t, emailOf[int]{0, email}))
	require.Empty(t, defaultLogOf(t, emailOf[*big.Int]{new(big.Int), email}))
	require.Empty(t, defaultLogOf(t, emailOf[string]{uuid.Nil.String(), email}))
	require.Empty(t, defaultLogOf(t, emailOf[uuid.UUID]{}))
	require.Empty(t, defaultLogOf(t, guest{Phones: []string{}, Home: new(address)}))
}

func TestZeroIDIsLoggedByTheClientOfTheKeys(t *testing.T) {
	var log locked.Text
	logger := slog.New(slog.NewTextHandler(&log, nil))
	keys := typed.StreamKeys(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(logger)), "person")
	event := emailOf[uuid.UUID]{Email: "ann@example.com"}
	encodeTwice(t, keys, event)
	encodeTwice(t, typed.CachedKeys(keys, time.Minute), event)
	require.Equal(t, 2, strings.Count(log.String(), zeroIDError))
}
