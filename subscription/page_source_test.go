package subscription

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// fakePager returns the same page for each read, and counts the calls of Close.
type fakePager struct {
	page       eventstore.Page
	duringRead func()
	closes     int
}

func (p *fakePager) Read(context.Context, eventstore.Checkpoint) (eventstore.Page, error) {
	if p.duringRead != nil {
		p.duringRead()
	}
	return p.page, nil
}

func (p *fakePager) Close() { p.closes++ }

func TestPageSourceRead(t *testing.T) {
	usual := eventstore.Page{Next: eventstore.At(3), Last: 9}
	shared := eventstore.Page{Next: eventstore.At(5), Last: 9}

	tests := []struct {
		name   string
		source *pageSource
		want   eventstore.Page
	}{
		{"its own pager", &pageSource{own: &fakePager{page: usual}}, usual},
		{"shared pages", &pageSource{own: &fakePager{page: usual}, shared: &fakePager{page: shared}}, shared},
		{
			"truncated past the end",
			&pageSource{own: &fakePager{page: eventstore.Page{Next: eventstore.At(1000), Last: 2}}},
			eventstore.Page{Next: eventstore.At(3), Last: 2, End: true},
		},
	}
	for _, tt := range tests {
		page, err := tt.source.read(t.Context(), eventstore.Start)
		require.NoError(t, err)
		require.Equal(t, tt.want, page, tt.name)
	}
}

func TestPageSourceClosesEachPagerButNotDuringARead(t *testing.T) {
	var source pageSource
	var first, second fakePager
	source.restart(&first)
	source.restart(&second)
	require.Equal(t, 1, first.closes)

	second.duringRead = func() {
		source.close()
		require.Zero(t, second.closes)
	}
	_, err := source.read(t.Context(), eventstore.Start)
	require.NoError(t, err)
	require.Equal(t, 1, second.closes)
}
