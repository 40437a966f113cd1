package batches_test

import (
	"testing"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
)

// This test runs one seed over gRPC. The step grpc of .ci/run runs all tests that can, with many seeds.
func TestOverGRPC(t *testing.T) {
	overgrpc.Run(t, 1, TestTheOrderOfPipelinedAppendsSurvivesLostConnections)
}
