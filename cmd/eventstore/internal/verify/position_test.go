package verify_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/verify"
)

// addLarge appends events that are so large that the logs have many cuts, and returns their positions.
func (s side) addLarge(events []string) (positions []eventstore.Position) {
	for _, text := range events {
		positions = append(positions, s.addChanged(text, func(e *eventstore.EventData) { e.Data = make([]byte, 25_000) }))
	}
	return positions
}

func TestEachPairOfPositionsInAll(t *testing.T) {
	inSource := []string{"a/0", "b/0", "a/1", "c/0", "b/1", "c/1", "a/2", "b/2", "a/3"}
	for name, onTarget := range map[string][]string{
		"ordered":   inSource,
		"unordered": {"b/0", "a/0", "a/1", "b/1", "c/0", "c/1", "a/2", "a/3", "b/2"},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, p pair) {
				p.from = p.from.as("admin", "changeit", true)
				from, to := p.from.addLarge(inSource), p.to.addLarge(onTarget)
				for j := range to {
					p.from.group(all, fmt.Sprint(j), start)
					p.to.group(all, fmt.Sprint(j), eventstore.AtPosition(to[j]))
				}
				v := p.verifier(verify.Options{Unordered: name == "unordered"})
				for i := range from {
					var skips, repeats int
					for j := range to {
						p.from.checkpoint(all, fmt.Sprint(j), `"`+from[i].String()+`"`)
						if slices.ContainsFunc(onTarget[:j], func(e string) bool { return slices.Index(inSource, e) > i }) {
							skips++
						} else if j <= i && !v.Unordered {
							repeats++
						}
					}
					r, _ := p.after(v, true)
					require.Equal(t, []int{skips, repeats}, []int{r.Different, r.Behind}, "after %s: %q", inSource[i], r.Problems)
				}
			})
		})
	}
}

func TestAnUnreadableCategoryRuleIsNoted(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		p.add("a-1/0", "a-1/1", "a-1/2")
		p.both(func(s side) {
			s.write("$settings", "set", `{"$systemStreamAcl":{"$r":"$all","$mr":"$all"}}`)
			s.group("$ce-a", "g", start)
			s.group("$et-added", "g", start)
			s.checkpoint("$ce-a", "g", "1")
			s.checkpoint("$et-added", "g", "1")
		})
		p.from = p.from.asUser()
		require.NotContains(t, notes(passes(t)(p.run(verify.Options{}))), "$by_category")

		p.from.as("admin", "changeit", false).setMetadata("$projections-$by_category", `{"$acl":{"$r":"$admins"}}`)
		require.Contains(t, notes(passes(t)(p.run(verify.Options{}))),
			`the default rule of $by_category, because the user of the source is not allowed to read it (group "g" of "$ce-a")`)
	})
}
