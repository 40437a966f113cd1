package panics_test

import (
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/panics"
)

func TestRaiseEndsAsTheFunctionDid(t *testing.T) {
	for name, tt := range map[string]struct {
		f        func()
		value    any
		returned bool
	}{
		"return": {f: func() {}, returned: true},
		"panic":  {f: func() { panic("broken") }, value: "broken"},
		"Goexit": {f: runtime.Goexit},
	} {
		var relay panics.Relay
		var wg sync.WaitGroup
		wg.Go(func() { relay.Run(tt.f) })
		wg.Wait()

		var value any
		returned := false
		wg.Go(func() {
			defer func() { value = recover() }()
			relay.Raise()
			returned = true
		})
		wg.Wait()
		require.Equal(t, tt.value, value, name)
		require.Equal(t, tt.returned, returned, name)
	}
	require.NotPanics(t, new(panics.Relay).Raise)
}
