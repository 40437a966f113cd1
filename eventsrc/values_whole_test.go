package eventsrc_test

import (
	"math/big"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

func TestIfEqualCallsMethodsOfPointers(t *testing.T) {
	type wallet struct{ Balance big.Int }
	with := func(n int64) wallet { return wallet{*big.NewInt(n)} }
	wallets := eventsrc.NewValues[wallet](eventsrc.Memory(), "wallet")
	_, err := wallets.Save(t.Context(), "1", eventsrc.Put(with(900)))
	require.NoError(t, err)
	_, err = wallets.Save(t.Context(), "1", eventsrc.Put(with(50)).IfEqual(with(100)))
	require.ErrorIs(t, err, eventsrc.ErrNotEqual)
	_, err = wallets.Save(t.Context(), "1", eventsrc.Put(with(50)).IfEqual(with(900)))
	require.NoError(t, err)
}

func TestAValueThatWouldLoseContentIsRefused(t *testing.T) {
	type money struct{ cents int }
	type box struct{ Content any }
	boxes := eventsrc.NewValues[box](eventsrc.Memory(), "box")
	_, err := boxes.Save(t.Context(), "1", eventsrc.Put(box{money{5}}))
	require.ErrorContains(t, err, "the field Content.cents would not be read back")
	_, err = boxes.Save(t.Context(), "1", eventsrc.Put(box{money{}}))
	require.NoError(t, err)
	_, err = boxes.Save(t.Context(), "1", eventsrc.Delete[box]().IfEqual(box{money{5}}))
	require.ErrorContains(t, err, "the field Content.cents would not be read back")
}
