package pgxstore_test

import (
	"testing"

	"github.com/goeventstore/eventstore/internal/testkit/apicheck"
)

func TestExportedNames(t *testing.T) { apicheck.Module(t, "../..", "listener/pgxstore") }
