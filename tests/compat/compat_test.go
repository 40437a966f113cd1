package compat

import (
	"testing"

	"github.com/goeventstore/eventstore/internal/testkit/apicheck"
)

func TestExportedNames(t *testing.T) { apicheck.Module(t, "../..", ".") }
