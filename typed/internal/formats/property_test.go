package formats_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/typed/internal/formats"
)

// If the check passes from one struct to another, each value of the first decodes into the second without a loss. The judge is
// encoding/json: the second struct must write again all that the first has stored.
//
// The exceptions are those in the comment of CheckFormats. So numbers fit the narrowest type, no pointer is nil, and a struct whose
// fields share a key is never the first one.
func TestWhatPassesLosesNothing(t *testing.T) {
	file := filepath.Join(t.TempDir(), "events.txt")
	for seed := range faultnet.Seeds(t, testenv.ByLane(10, 300)) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		var passed, lost int
		for range 25 {
			first := g.object(3)
			released := release(t, first, file)
			if strings.Contains(released, "(1 of") {
				continue
			}
			for range 12 {
				second := g.edit(first)
				loss := g.findLoss(first, second)
				if loss != nil {
					lost++
				}
				if first != second && passes(t, released, second, file) {
					passed++
					require.NoError(t, loss, "SEED=%d\nfrom %v\nto   %v", seed, first, second)
				}
			}
		}
		require.Positive(t, passed, "seed %d has no edit that passes", seed)
		require.Positive(t, lost, "seed %d has no edit that loses a value", seed)
	}
}

// release returns the content of a new file for an event.
func release(t *testing.T, event reflect.Type, file string) string {
	t.Helper()
	require.NoError(t, os.RemoveAll(file))
	require.ErrorContains(t, formats.Check(formats.Events{"e": event}, file), "commit the file")
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(content)
}

// passes runs the check twice, because new lines fail the first run.
func passes(t *testing.T, released string, event reflect.Type, file string) bool {
	t.Helper()
	require.NoError(t, os.RemoveAll(file))
	require.NoError(t, os.WriteFile(file, []byte(released), 0o600))
	events := formats.Events{"e": event}
	_ = formats.Check(events, file)
	return formats.Check(events, file) == nil
}

// findLoss stores some values of one type, and reads them as the other.
func (g generator) findLoss(from, to reflect.Type) error {
	for range 3 {
		value := reflect.New(from).Elem()
		g.fill(value)
		stored, err := jsonshape.Encode(value.Interface(), func(data []byte) (any, error) { return decode(data, from) })
		if err != nil {
			continue // typed.JSON would not store it
		}
		read, err := decode(stored, to)
		if err != nil {
			return fmt.Errorf("%s: %w", stored, err)
		}
		again, err := json.Marshal(read)
		if err != nil {
			return err
		}
		if !contains(treeOf(again), treeOf(stored)) {
			return fmt.Errorf("%s is read as %s", stored, again)
		}
	}
	return nil
}

func decode(data []byte, t reflect.Type) (any, error) {
	value := reflect.New(t)
	err := json.Unmarshal(data, value.Interface())
	return value.Elem().Interface(), err
}

func treeOf(data []byte) (tree any) {
	if err := json.Unmarshal(data, &tree); err != nil {
		panic(err)
	}
	return tree
}

// contains reports whether got has each value of want at the same place. It may have further keys, and keys in another case.
func contains(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		got, _ := got.(map[string]any)
		for key, value := range want {
			if !containsKey(got, key, value) {
				return false
			}
		}
		return true
	case []any:
		got, _ := got.([]any)
		for i := range want {
			if len(got) != len(want) || !contains(got[i], want[i]) {
				return false
			}
		}
		return true
	default:
		return got == want
	}
}

func containsKey(got map[string]any, key string, want any) bool {
	for other, value := range got {
		if strings.EqualFold(other, key) && contains(value, want) {
			return true
		}
	}
	return contains(nil, want) // omitzero leaves out an object without values
}
