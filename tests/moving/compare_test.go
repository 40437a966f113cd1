//go:build unix

package moving_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// errDifferent says that users can tell the copy from the source.
var errDifferent = errors.New("the servers differ")

// compare returns the differences between two servers. It does not change them.
func (w *world) compare(source, target *node) error {
	w.t.Helper()
	ctx := w.t.Context()
	from, to := newView(source.clone(), w.plan), newView(target.clone(), w.plan)
	defer from.close()
	defer to.close()
	require.NoError(w.t, errors.Join(from.readLog(ctx), to.readLog(ctx)))
	names := make(map[string]bool)
	for _, e := range slices.Concat(from.log, to.log) {
		if name := strings.TrimPrefix(e.Stream, "$$"); name != cutRest && !w.plan.excludes(name) {
			names[name] = true
		}
	}
	streams := slices.Sorted(maps.Keys(names))
	var ofSource, ofTarget error
	var running sync.WaitGroup
	running.Go(func() { ofSource = from.take(ctx, streams) })
	running.Go(func() { ofTarget = to.take(ctx, streams) })
	running.Wait()
	require.NoError(w.t, ofSource, "the source")
	if ofTarget != nil {
		return fmt.Errorf("%w: the target: %w", errDifferent, ofTarget)
	}

	for _, topics := range []map[string][]string{from.facts, from.next} {
		for topic, lines := range maps.Clone(topics) {
			if strings.HasPrefix(topic, "the next messages") && strings.Contains(topic, `"`+twin+`"`) {
				topics[strings.Replace(topic, twin, late, 1)] = lines
			}
		}
	}
	// After a restart, a server skips the first match after the checkpoint of a group with a filter. The copy has no checkpoint.
	if topic := fmt.Sprint("the next messages of ", filtered); len(to.next[topic]) == len(from.next[topic])+1 && w.plan.ordered {
		to.next[topic] = to.next[topic][1:]
	}
	sameSet, superset := slices.Equal[[]string], slices.Equal[[]string]
	if !w.plan.ordered {
		sameSet = func(a, b []string) bool {
			return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
		}
		superset = func(a, b []string) bool { return len(without(a, b)) == 0 }
	}
	found := slices.Concat(
		differences(from.facts, to.facts, slices.Equal), metadataDifferences(from, to, streams), w.strangers(to),
		differences(from.orders, to.orders, sameSet), differences(from.next, to.next, superset))
	if len(found) == 0 {
		return nil
	}
	for i := 5; i < len(found); i++ {
		found[i], _, _ = strings.Cut(found[i], "\n")
	}
	return fmt.Errorf("%w in %d points:\n%s", errDifferent, len(found), strings.Join(found, "\n"))
}

// without returns the lines of a that b lacks.
func without(a, b []string) []string {
	has := make(map[string]bool)
	for _, line := range b {
		has[line] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(line string) bool { return has[line] })
}

func differences(from, to map[string][]string, agree func(from, to []string) bool) (found []string) {
	topics := maps.Clone(from)
	maps.Copy(topics, to)
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		a, inSource := from[topic]
		b, inTarget := to[topic]
		if inSource == inTarget && agree(a, b) {
			continue
		}
		same := 0
		for same < min(len(a), len(b)) && a[same] == b[same] {
			same++
		}
		some := func(lines []string) []string { return lines[:min(len(lines), 4)] }
		found = append(found, fmt.Sprintf("%s, after %d equal lines:\n  source (%d lines): %q\n  target (%d lines): %q\n  the target lacks: %q",
			topic, same, len(a), some(a[same:]), len(b), some(b[same:]), some(without(a, b))))
	}
	return found
}

// strangers finds what $all of the target must not have: an event twice, an excluded stream, or an erased key.
func (w *world) strangers(to *view) (found []string) {
	seen := make(map[uuid.UUID]*eventstore.Event)
	for _, e := range to.log {
		switch key := eventKey(e.Stream, e.Number); {
		case seen[e.ID] != nil:
			found = append(found, fmt.Sprintf("the target has %s also as %s", key, eventKey(seen[e.ID].Stream, seen[e.ID].Number)))
		case w.plan.excludes(strings.TrimPrefix(e.Stream, "$$")):
			found = append(found, "the target has the excluded event "+key)
		case slices.Contains(w.erased, e.ID):
			found = append(found, "the target has the erased key "+key)
		}
		seen[e.ID] = e
	}
	return found
}

// metadataDifferences compares the metadata as text. The other parts of a view show what the servers make of it.
func metadataDifferences(from, to *view, streams []string) (found []string) {
	for _, name := range streams {
		want, got := strings.TrimPrefix(from.metadata[name], byteOrderMark), to.metadata[name]
		var same bool
		switch {
		case slices.Contains(ignoredMetadata, want):
			var quoted struct{ IgnoredMetadata string }
			same = json.Unmarshal([]byte(got), &quoted) == nil && quoted.IgnoredMetadata == want
		case from.whole[name] && want != "": // no $tb is needed
			same = want == got
		default:
			same = keysOf(want) == keysOf(got)
		}
		if !same {
			found = append(found, fmt.Sprintf("the metadata of %q:\n  source: %s\n  target: %s", name, want, got))
		}
	}
	return found
}

var bareKey, lastComma = regexp.MustCompile(`([{,])(\$\w+):`), regexp.MustCompile(`,\s*}`)

// keysOf returns metadata without $tb in one spelling. It knows the lenient forms that the steps write.
func keysOf(metadata string) string {
	strict := lastComma.ReplaceAllString(bareKey.ReplaceAllString(strings.ReplaceAll(metadata, "'", `"`), `$1"$2":`), "}")
	keys := make(map[string]any)
	if err := json.Unmarshal([]byte(strict), &keys); err != nil && metadata != "" {
		return metadata
	}
	delete(keys, "$tb")
	return fmt.Sprint(keys)
}
