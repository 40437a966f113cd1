package typed_test

import (
	"context"
	"io"
	"net/url"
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

func TestAnEventStoresNoErrorAsAnEmptyObject(t *testing.T) {
	type failed struct{ Cause any }
	events := typed.NewRegistry[failed](typed.JSON[failed]("failed"))

	for _, cause := range []any{context.DeadlineExceeded, &url.Error{Op: "Get", Err: context.DeadlineExceeded}, []any{context.DeadlineExceeded}} {
		require.ErrorIs(t, events.Encode(failed{cause})[0].Err(), eventstore.ErrArgument, "%T", cause)
	}
	require.NoError(t, events.Encode(failed{struct{}{}})[0].Err())
}
