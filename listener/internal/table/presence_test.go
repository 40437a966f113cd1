package table

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/internal/presence"
)

// lockDatabase answers each look with the next of its answers, which lists the free keys or is "fails". The server has
// been running since the time 100.
type lockDatabase struct {
	Database[struct{}]
	answers []string
}

func (*lockDatabase) IsSQLite() bool                                       { return false }
func (*lockDatabase) Do(_ context.Context, f func(struct{}) error) error   { return f(struct{}{}) }
func (*lockDatabase) Exec(context.Context, struct{}, string, ...any) error { return nil }
func (*lockDatabase) LockKey() uint16                                      { return 0x1234 }
func (*lockDatabase) Attend(context.Context) presence.Share                { panic("not called") }

func (d *lockDatabase) QueryRow(_ context.Context, _ struct{}, _ string, _ []any, into ...any) error {
	answer := d.answers[0]
	d.answers = d.answers[1:]
	if answer == "fails" {
		return errors.New("the connection is lost")
	}

	*into[0].(*int64) = 100
	*into[1].(*string) = answer
	return nil
}

func TestAProcessIsGoneOnlyIfItsLockIsFreeTwice(t *testing.T) {
	first := presence.Promise{Key: 1, At: 101}
	second := presence.Promise{Key: 12, At: 101}
	beforeRestart := presence.Promise{Key: 3, At: 100}
	for name, test := range map[string]struct {
		answers []string
		gone    []presence.Promise
	}{
		"held":                  {[]string{""}, nil},
		"free twice":            {[]string{"12", "12"}, []presence.Promise{second}},
		"taken again":           {[]string{"1,12", "1"}, []presence.Promise{first}},
		"each is free once":     {[]string{"1", "12"}, nil},
		"freed by a restart":    {[]string{"3"}, nil},
		"the first look fails":  {[]string{"fails"}, nil},
		"the second look fails": {[]string{"1", "fails"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db := &lockDatabase{answers: test.answers}
				s := &Store[struct{}]{db: db}
				began := time.Now()

				require.Equal(t, test.gone, s.FindGone(t.Context(), time.Minute, first, second, beforeRestart))
				require.Empty(t, db.answers)
				require.Equal(t, time.Duration(len(test.answers)-1)*presence.ReconnectTime, time.Since(began))
			})
		})
	}
}

// Each lease finds the same row at the same time, as if a backup were restored and the clock set back before each.
func TestTokensWithTheSameKeyNeverRepeat(t *testing.T) {
	const now = 1799433836299
	for _, stored := range []int64{0, now<<16 | 0xffff, (now + 3_600_000) << 16} {
		seen := make(map[int64]bool)
		for range 100 {
			s := &Store[struct{}]{db: new(lockDatabase)}
			token := s.newToken(&row{token: stored, now: now}, new(presence.Claim))

			require.Greater(t, token, stored)
			require.EqualValues(t, 0x1234, keyOf(token))
			require.False(t, seen[token])
			seen[token] = true
		}
	}
}
