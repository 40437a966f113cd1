package subscription_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/subscription"
)

func TestTheNameOfAnUnknownKind(t *testing.T) {
	require.Equal(t, "Retrying", subscription.NoticeRetrying.String())
	require.Equal(t, "Kind(8)", (subscription.NoticeRetrying + 1).String())
	require.Equal(t, "Kind(-1)", subscription.Kind(-1).String())
}
