package users

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"testing"

	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

// TestMain provides the database that the tests of the manual expect.
func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	database, err := postgres.Start()
	if err == nil {
		err = os.Setenv("TEST_DATABASE_URL", database.URL("postgres"))
		m.Run()
		err = errors.Join(err, database.Stop())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "run PostgreSQL:", err)
		os.Exit(1)
	}
}
