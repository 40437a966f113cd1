package main

import (
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/internal/testkit/formattest"
	"github.com/goeventstore/eventstore/typed"
)

// Users keep the lines of CheckFormats in their repositories, so these types have the same lines in each release, on each version of
// Go and on each system. The sample is the file that their first check wrote.
func TestTheLinesOfCheckFormats(t *testing.T) {
	sample, err := os.ReadFile(filepath.Join(root, "fcd6d390", "events.txt"))
	require.NoError(t, err)
	written, err := os.ReadFile(formattest.Release(t, eventsOfEachKind()))
	require.NoError(t, err)
	require.Equal(t, string(sample), string(written))
}

type (
	inDollars struct{ Dollars float64 }
	inCents   struct{ Cents int64 }
	category  struct{ Children []*category }

	// These have the methods below.
	optional[T any] struct{ Value T }
	onlyDecodes     inCents
	onlyAppends     inCents
	appendedText    inCents
	sealed          struct {
		ID   string
		Name string `personal:"ID"`
	}
)

func (optional[T]) MarshalJSON() ([]byte, error)         { return nil, nil }
func (*onlyDecodes) UnmarshalJSON([]byte) error          { return nil }
func (onlyAppends) AppendText(b []byte) ([]byte, error)  { return b, nil }
func (appendedText) AppendText(b []byte) ([]byte, error) { return b, nil }
func (*appendedText) UnmarshalText([]byte) error         { return nil }
func (sealed) MarshalJSON() ([]byte, error)              { return nil, nil }

func eventsOfEachKind() *typed.Registry[any] {
	type local struct{}
	type kinds struct {
		Flag     bool
		Count    uint8
		At       *time.Time
		Wait     time.Duration
		Number   json.Number
		Photo    []byte
		Pair     [2]float32
		Prices   map[int][]inCents
		ByID     map[uuid.UUID]string
		Category category
		Any      any
	}
	type methods struct {
		Raw          json.RawMessage
		Address      netip.Addr
		ID           uuid.UUID
		Limit        optional[[]inCents]
		OptionalRaw  optional[json.RawMessage]
		Local        optional[local]
		OnlyDecodes  onlyDecodes
		OnlyAppends  onlyAppends
		AppendedText appendedText
	}
	type keys struct {
		inDollars
		inCents  `json:"price"`
		Name     string  `json:"full_name,omitempty" personal:"ID"`
		ID       int     `json:",omitzero,string"`
		Left     string  `json:"-"`
		Dash     bool    `json:"-,"` //nolint:staticcheck // its key is a dash
		Dotted   string  `json:"a.b c"`
		Euro     int     `json:"€"`
		Moved    inCents `json:",embed"`
		Größe    int
		İsim     string
		URL, Url string
		_        int
	}
	toCents := func(inDollars) (inCents, error) { return inCents{}, nil }
	fromCSV := func([]byte) (inCents, error) { return inCents{}, nil }
	return typed.NewRegistry[any](
		typed.JSON[kinds]("Kinds"),
		typed.JSON[methods]("methods"),
		typed.JSON[*keys]("keys"),
		typed.JSON[sealed]("sealed"),
		typed.JSON("paid.v2", typed.Formerly("paid", toCents), typed.FormerName[inCents]("payment"), typed.FormerlyEncoded("csv", fromCSV)),
		typed.Proto("note", typed.FormerName[*wrapperspb.StringValue]("memo")),
		typed.JSON[[]string]("\"geändert\"\t\u200b\U0001FAE9"), // Go 1.26 does not know the last character
	)
}
