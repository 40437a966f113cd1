package conformance_test

import (
	"testing"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// This test runs some tests over gRPC. The step grpc of .ci/run runs all that can.
func TestOverGRPC(t *testing.T) {
	if testenv.TCP.Get() != "" {
		skipUntested(t, "the test uses embedded servers")
	}
	overgrpc.Run(t, 1, func(t *testing.T) {
		t.Helper()
		for name, run := range map[string]func(*testing.T){
			"TestContent": TestContent, "TestSoftDelete": TestSoftDelete, "TestHardDelete": TestHardDelete,
			"TestExpectedVersions": TestExpectedVersions, "TestAuthenticatePipelined": TestAuthenticatePipelined,
			"TestClientReadAll": TestClientReadAll, "TestStreamMetadata": TestStreamMetadata,
			"TestDeletesUnderASubscription": TestDeletesUnderASubscription, "TestPersistentHardDelete": TestPersistentHardDelete,
		} {
			t.Run(name, run)
		}
	})
}
