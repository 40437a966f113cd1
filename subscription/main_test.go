package subscription_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
)

func TestMain(m *testing.M) {
	overgrpc.LeaveOut("subscription")
	goleak.VerifyTestMain(m)
}
