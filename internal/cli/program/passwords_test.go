package program

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/mistyped"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestAMisplacedPasswordIsHiddenHoweverItIsQuoted(t *testing.T) {
	targets := mistyped.Targets()
	for i := 0; i < len(targets); i += testenv.ByLane(7, 1) {
		arg := targets[i]
		p := FindPasswords(nil, []string{"--flag=" + arg}, nil)
		_, invalid := time.ParseDuration(arg)
		err := fmt.Errorf("%s %[1]q %s %s %q %w", arg, filepath.Base(arg), strings.ToLower(arg), strings.Split(arg, ","), invalid)
		assert.NotRegexp(t, mistyped.Password, p.Hide(err).Error(), arg)
		var log bytes.Buffer
		record := slog.NewRecord(time.Time{}, slog.LevelWarn, arg, 0)
		require.NoError(t, slog.NewJSONHandler(p.Writer(&log), nil).Handle(t.Context(), record))
		assert.NotRegexp(t, mistyped.Password, log.String(), arg)
	}
}

func TestOtherValuesStayInMessages(t *testing.T) {
	for _, arg := range []string{
		"account-1", "order:12345678", "C:123456/P:123456", `C:\events\today`, "2026-01-31T12:00:00Z", "[::1]:2113", "admin-7:x", "C:/events/today", "tcp://[::1]:9000", "tcp://10.0.0.1:9000", "ada@example.com",
		"http://collector:4318/v1/traces", "kurrentdb://admin@node:2113?tls=false", "tcp://admin:1113", "gossip://a:2113,b:2113",
	} {
		require.EqualError(t, FindPasswords(nil, []string{arg}, nil).Hide(errors.New(arg)), arg)
	}
}

// Hiding a word of the message would also show that it is the password.
func TestThePasswordOfATargetInItsPlaceChangesNoMessage(t *testing.T) {
	p := FindPasswords(nil, []string{"serve"}, []string{"CHIEF_CONNECT=tcp://admin:admin@node", "COS_DB_PASSWORD=admin", "COS_DB_USER=admin"})
	require.EqualError(t, p.Hide(errors.New("the user admin")), "the user admin")
}
