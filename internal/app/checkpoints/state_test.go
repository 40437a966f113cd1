package checkpoints_test

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
)

type (
	state   = checkpoints.State
	heldRef = checkpoints.HeldRef
	layout  = checkpoints.Layout
)

const split = "after 5 with partitions 8 epochs 2-3 (in use: do not clear)"

var (
	five = eventstore.After(5)

	// stored has the forms that 2c300d75 writes, and those with a kind of key, which it ignores.
	stored = map[string]state{
		"start":                        {},
		"after 5":                      {At: five},
		"after 5 held 0":               {At: five, Held: heldRef{IsSet: true}},
		"after 5 held 17":              {At: five, Held: heldRef{IsSet: true, Record: 17}},
		"after 5 held 17-0":            {At: five, Held: heldRef{IsSet: true, Record: 17, Count: 1}},
		"after 5 held 17-3-40":         {At: five, Held: heldRef{IsSet: true, Record: 17, Index: 3, Count: 40}},
		"after 5 held 17 with epoch 2": {At: five, Held: heldRef{IsSet: true, Record: 17}, Epoch: 2},
		"start with epoch 2":           {Epoch: 2},
		"after C:9/P:8 with epoch 2":   {At: eventstore.AfterPosition(eventstore.Position{Commit: 9, Prepare: 8}), Epoch: 2},
		split:                          {At: five, Layout: layout{Partitions: 8, First: 2, Last: 3}},
		split + ", default key":        {At: five, Layout: layout{Partitions: 8, First: 2, Last: 3}, Key: checkpoints.DefaultKey},
		split + ", reset 4, own key":   {At: five, Layout: layout{Partitions: 8, First: 2, Last: 3}, Round: 4, Key: checkpoints.OwnKey},
		split + ", reset 4":            {At: five, Layout: layout{Partitions: 8, First: 2, Last: 3}, Round: 4},
	}

	// rejected has what Decode understands of other strings.
	rejected = map[string]state{
		"after 5 held -":                     {At: five},
		"after 5 held -1":                    {At: five},
		"after 5 held 17-3-0":                {At: five},
		"after 5 held 1--1":                  {At: five},
		"after 5 held 99999999999999999999":  {At: five},
		"after 5 held 017":                   stored["after 5 held 17"],
		"after 5 held 17-0-1":                stored["after 5 held 17-0"],
		"after 5 held 17-3-40-1":             stored["after 5 held 17-3-40"],
		"after 5 with event 1 still to do":   {At: five},
		"after 5 with epoch 0":               {At: five},
		"after 5 with epoch -1":              {At: five},
		"after 5 with epoch +2":              {At: five, Epoch: 2},
		"after 5 with epoch 2, key 7":        {At: five, Epoch: 2},
		"after 5 with partitions 8":          {At: five},
		"at 7 with {}":                       {At: eventstore.At(7)},
		split + ", reset 0":                  stored[split],
		split + ", partly unknown":           stored[split],
		split + ", key 7":                    stored[split],
		"start with partitions 0 epochs 2-3": {},
		"start with partitions 8 epochs 3-2": {},
	}
)

func parse(t *testing.T, text string) (at eventstore.Checkpoint) {
	t.Helper()
	require.NoError(t, at.UnmarshalText([]byte(text)))
	return at
}

func TestTheStoredFormsOfAState(t *testing.T) {
	for text, want := range stored {
		got, err := checkpoints.Decode(parse(t, text))
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
		require.Equal(t, text, want.Encode().String())
	}
}

func TestDecodeRefusesOtherSuffixes(t *testing.T) {
	for text, understood := range rejected {
		got, err := checkpoints.Decode(parse(t, text))
		require.ErrorIs(t, err, checkpoints.ErrInvalid, text)
		require.ErrorContains(t, err, text)
		understood.IsPartial = true
		require.Equal(t, understood, got, text)
	}
}

func TestEveryStateSurvivesAStore(t *testing.T) {
	for seed := range uint64(10_000) {
		want := randomState(rand.New(rand.NewPCG(seed, 0)))
		loaded := parse(t, want.Encode().String())
		got, err := checkpoints.Decode(loaded)
		require.NoError(t, err, "seed %d", seed)
		require.Equal(t, want, got, "seed %d", seed)
		require.Equal(t, want.At, checkpoints.WithoutSuffix(loaded), "seed %d", seed)
	}
}

func randomState(r *rand.Rand) state {
	number := func() int { return r.IntN([]int{3, 1000, math.MaxInt32 / 4}[r.IntN(3)]) }
	position := eventstore.Position{Commit: r.Int64(), Prepare: r.Int64()}
	places := []eventstore.Checkpoint{
		eventstore.Start, eventstore.End, eventstore.At(r.Int64()), eventstore.After(int64(number())),
		eventstore.AtPosition(position), eventstore.AfterPosition(position),
	}
	refs := []heldRef{{}, {IsSet: true, Record: int64(number())}, {IsSet: true, Record: r.Int64(), Index: number(), Count: 1 + number()}}
	s := state{At: places[r.IntN(len(places))], Held: refs[r.IntN(len(refs))]}
	switch r.IntN(3) {
	case 1:
		s.Epoch = 1 + number()
	case 2:
		first := 1 + number()
		s.Layout = layout{Partitions: 1 + number(), First: first, Last: first + number()}
		s.Round = number()
		s.Key = []checkpoints.KeyKind{"", checkpoints.DefaultKey, checkpoints.OwnKey}[r.IntN(3)]
	}
	return s
}

func FuzzDecode(f *testing.F) {
	for _, texts := range []map[string]state{stored, rejected} {
		for text := range texts {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		var loaded eventstore.Checkpoint
		if loaded.UnmarshalText([]byte(text)) != nil {
			return // no store can return it
		}
		s, err := checkpoints.Decode(loaded)
		require.Equal(t, s.IsPartial, err != nil)
		require.True(t, s.IsPartial || s.Encode() == loaded, "only what Encode writes is accepted")
		order, err := s.At.Compare(loaded)
		require.NoError(t, err)
		require.Zero(t, order, "the position is always understood")
		require.NotRegexp(t, " (held|with) ", s.At.String())

		again, _ := checkpoints.Decode(s.Encode())
		require.Equal(t, s, again, "a reset can store what was understood, and a partial state stays partial")
	})
}

func TestALayoutAdmitsItsEpochs(t *testing.T) {
	in := layout{Partitions: 8, First: 2, Last: 3}
	for epoch, isAdmitted := range []bool{false, false, true, true, false} {
		require.Equal(t, isAdmitted, in.Admits(state{Epoch: epoch}), "epoch %d", epoch)
		require.Equal(t, epoch == 0, layout{}.Admits(state{Epoch: epoch}), "epoch %d without partitions", epoch)
	}
	require.False(t, in.Admits(state{Layout: in}))
	require.False(t, layout{}.Admits(state{Layout: in}))
}

func TestTheStoredFormOfAMemberRecord(t *testing.T) {
	const text = `at 7 with {"id":"4f2a","ttlMilliseconds":15000,"partitions":[2,0],"offers":[1],"paused":true,"handled":9}`
	want := checkpoints.Seat{ID: "4f2a", TTL: 15000, Partitions: []int{2, 0}, Offers: []int{1}, IsPaused: true, Handled: 9}
	require.Equal(t, text, want.Encode(7).String())
	require.Equal(t, want, checkpoints.DecodeSeat(parse(t, text)))
	require.Zero(t, checkpoints.DecodeSeat(parse(t, split)))
}
