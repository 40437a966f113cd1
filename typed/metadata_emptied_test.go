package typed_test

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestWithStoresNoErrorAsAnEmptyObject(t *testing.T) {
	events := typed.NewEvents{eventstore.JSONEvent("failed", 1)}

	require.ErrorIs(t, events.With("cause", io.EOF)[0].Err(), eventstore.ErrArgument)
	require.JSONEq(t, `{"cause":"EOF","tags":{}}`, string(events.With("cause", io.EOF.Error()).With("tags", struct{}{})[0].Metadata))
}
