package chief_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
)

func TestACommandSeesTheEventThatHasJustRecreatedItsEntity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := slowleader.Run(t)
		first, second := start(t, srv.Client(t), chief.Config{}), start(t, srv.Client(t), chief.Config{})
		slowleader.Deleted(t, srv.Client(t), "bank-7")
		first.ok("7", "5")
		require.EqualValues(t, 6, balanceOf(second.ok("7", "1").GetState()))
	})
}
