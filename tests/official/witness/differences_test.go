package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// difference is a field that differs between the recording and the embedded server.
type difference struct {
	step       int
	field      string // such as responses.event.link; the places in lists are left out
	real, ours any
}

// compare returns the differences between two recordings of a scenario. If only one has a step, the field is "line".
func compare(recorded, answered []byte) ([]difference, error) {
	var steps [2][]any
	for i, lines := range [][]byte{recorded, answered} {
		for line := range bytes.Lines(lines) {
			var step any
			if err := json.Unmarshal(line, &step); err != nil {
				return nil, err
			}
			steps[i] = append(steps[i], step)
		}
	}
	var found []difference
	for i := range max(len(steps[0]), len(steps[1])) {
		if i < min(len(steps[0]), len(steps[1])) {
			found = appendDifferences(found, difference{i + 1, "", steps[0][i], steps[1][i]})
		} else {
			found = append(found, difference{i + 1, "line", i < len(steps[0]), i < len(steps[1])})
		}
	}
	return found, nil
}

// appendDifferences appends the innermost fields in which the two values of d differ.
func appendDifferences(found []difference, d difference) []difference {
	realObject, _ := d.real.(map[string]any)
	ourObject, _ := d.ours.(map[string]any)
	realList, _ := d.real.([]any)
	ourList, _ := d.ours.([]any)
	switch {
	case reflect.DeepEqual(d.real, d.ours):
	case realObject != nil && ourObject != nil:
		both := maps.Clone(realObject)
		maps.Copy(both, ourObject)
		for _, key := range slices.Sorted(maps.Keys(both)) {
			found = appendDifferences(found, difference{d.step, strings.TrimPrefix(d.field+"."+key, "."), realObject[key], ourObject[key]})
		}
	case len(realList) > 0 && len(realList) == len(ourList):
		for i := range realList {
			found = appendDifferences(found, difference{d.step, d.field, realList[i], ourList[i]})
		}
	default:
		found = append(found, d)
	}
	return found
}

// place is a scenario in a comparison.
type place struct{ comparison, scenario string }

// listing says that a step differs in some of the fields of a kind.
type listing struct {
	step   int
	kind   string
	fields []string
}

// covers reports whether a listing explains a difference. A field stands for those inside it too.
func (e listing) covers(d difference) bool {
	return e.step == d.step && slices.ContainsFunc(e.fields, func(f string) bool { return strings.HasPrefix(d.field+".", f+".") })
}

// readDifferences reads differences.md, whose beginning explains its form.
func readDifferences(t *testing.T) map[place][]listing {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(captures, "differences.md"))
	require.NoError(t, err)
	listed := make(map[place][]listing)
	for _, section := range strings.Split(strings.ReplaceAll(string(text), "\r", ""), "\n## ")[1:] {
		kind, rest, _ := strings.Cut(section, "\n")
		reason, rest, _ := strings.Cut(rest, "\nFields:")
		fields, table, ok := strings.Cut(rest, "|---|---|---|\n")
		require.True(t, ok && strings.TrimSpace(reason) != "", "the kind %q needs a reason, fields and a table", kind)
		fields, _, _ = strings.Cut(fields, "\n\n")
		e := listing{kind: kind, fields: strings.Fields(strings.NewReplacer("`", "", ",", "").Replace(fields))}
		for row := range strings.Lines(table) {
			cells := strings.Split(row, "|")
			require.Len(t, cells, 5, row)
			for _, e.step = range numbers(t, cells[2]) {
				for name := range strings.FieldsSeq(cells[3]) {
					at := place{name, strings.TrimSpace(cells[1])}
					listed[at] = append(listed[at], e)
				}
			}
		}
	}
	return listed
}

// numbers returns 1, 3, 4, 5 for "1 3-5".
func numbers(t *testing.T, text string) (all []int) {
	t.Helper()
	for word := range strings.FieldsSeq(text) {
		ends := strings.Split(word, "-")
		first, err := strconv.Atoi(ends[0])
		require.NoError(t, err)
		last, err := strconv.Atoi(ends[len(ends)-1])
		require.NoError(t, err)
		for n := first; n <= last; n++ {
			all = append(all, n)
		}
	}
	return all
}

// mismatches describes each difference that is not listed, and each listing that has no difference.
func mismatches(found []difference, listed []listing) (problems []string) {
	for _, d := range found {
		if !slices.ContainsFunc(listed, func(e listing) bool { return e.covers(d) }) {
			problems = append(problems, fmt.Sprintf("step %d differs in %s, and differences.md does not list that:\nreal: %.600s\nours: %.600s",
				d.step, d.field, fmt.Sprint(d.real), fmt.Sprint(d.ours)))
		}
	}
	for _, e := range listed {
		if !slices.ContainsFunc(found, e.covers) {
			problems = append(problems, fmt.Sprintf("step %d no longer differs; remove it from %q in differences.md", e.step, e.kind))
		}
	}
	return problems
}

func TestTheListMustBeTrue(t *testing.T) {
	const recorded = `{"code":"OK","responses":[{"a":1,"ab":2}]}` + "\n"
	listed := []listing{{1, "a kind", []string{"responses.a"}}}
	for answered, want := range map[string]string{
		`{"code":"OK","responses":[{"a":9,"ab":2}]}`: "^$",
		`{"code":"OK","responses":[{"a":9,"ab":9}]}`: "^step 1 differs in responses.ab,",
		`{"code":"OK"}`: "^step 1 differs in responses,",
		`{"code":"OK","responses":[{"a":9,"ab":2}]}` + "\n{}": "^step 2 differs in line,",
		recorded: "^step 1 no longer differs",
	} {
		found, err := compare([]byte(recorded), []byte(answered))
		require.NoError(t, err)
		require.Regexp(t, want, strings.Join(mismatches(found, listed), "\n"))
	}
}
