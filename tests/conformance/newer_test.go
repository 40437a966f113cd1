package conformance_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

const (
	newerName = "newer" // the directory with the recordings of servers from 20.10 on
	listName  = "differences.tsv"
	// updateList writes the list of differences again. A new row has the reason missingReason. With the value merge,
	// the rows stay that differ from those of this run, as rows of chance.
	updateList    = "UPDATE_DIFFERENCES"
	missingReason = "WHY?"
	// chanceFields stands in a row for a reply that differs in some runs only, or in other fields.
	chanceFields = "*"
	byChance     = "depends on the timing of the run"
)

// newerDialects has the dialect of each recorded version.
var newerDialects = map[string]string{"20.10.5": "20.10", "21.10.11": "21.10", "22.10.5": "22.6", "23.10.6": "23.10", "26.1.0": "26.1"}

// newerDialect returns a dialect with the options of the recorded server: plain TCP, and on 23.10.6 anonymous access in
// most recordings over TCP.
func (r *recording) newerDialect(name string) server.Dialect {
	d, err := server.ParseDialect(name)
	if err != nil {
		panic(err)
	}
	d.TLS = false
	d.NoAnonymous = d.NoAnonymous && (r.mode == modeHTTP || path.Base(r.path) == "acl-no-anonymous.jsonl")
	return d
}

// TestReplayNewer plays the recordings of servers from 20.10 on to the embedded one in the dialect of their version.
// A reply may differ only if the list of differences has it, and every reply on the list must differ.
func TestReplayNewer(t *testing.T) {
	t.Parallel()
	folder := filepath.Join(capturesDir, newerName)
	m, err := readManifest(folder)
	require.NoError(t, err)
	list, err := readDifferences(filepath.Join(folder, listName))
	require.NoError(t, err)
	var played atomic.Int64
	for _, rec := range m.files {
		rec.path = path.Join(newerName, rec.path)
		rec.list, rec.rules = list, m.rules
		t.Run(rec.path, func(t *testing.T) {
			if !strings.Contains(rec.path, "23.10") && !strings.Contains(rec.path, "26.1") {
				testenv.FullLaneOnly(t) // the older versions have the same cases
			}
			t.Parallel() // most of the time goes into waiting
			replay(t, rec)
			played.Add(1)
		})
	}
	for _, file := range list.files() {
		require.True(t, slices.ContainsFunc(m.files, func(r *recording) bool { return r.path == file }), "%s is no recording", file)
	}
	t.Cleanup(func() { // after the recordings
		for _, r := range m.rules {
			if !r.used.Load() && int(played.Load()) == len(m.files) {
				t.Errorf("the manifest has a rule for differences that no longer exist: %s", r)
			}
		}
		if list.update {
			require.NoError(t, list.write(filepath.Join(folder, listName)))
		}
	})
}

// differenceList has the replies of newer servers that the embedded one gives differently.
type differenceList struct {
	head   string // the comment at the top of the file
	update bool

	mu   sync.Mutex
	rows []differentAnswer
}

// differentAnswer is a row of the list.
type differentAnswer struct {
	file   string
	n      int    // the line of the recorded reply
	fields string // those that differ, separated by blanks
	why    string
}

func readDifferences(name string) (*differenceList, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	list := &differenceList{update: os.Getenv(updateList) != ""}
	at := 0
	for text := range strings.Lines(string(b)) {
		at++
		if strings.HasPrefix(text, "#") {
			list.head += text
			continue
		}
		columns := strings.Split(strings.TrimSuffix(text, "\n"), "\t")
		if len(columns) != 4 || slices.Contains(columns, "") || columns[3] == missingReason && !list.update {
			return nil, fmt.Errorf("%s:%d: want 4 columns with a text in each, and the last one with a reason", name, at)
		}
		n, err := strconv.Atoi(columns[1])
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", name, at, err)
		}
		list.rows = append(list.rows, differentAnswer{path.Join(newerName, columns[0]), n, columns[2], columns[3]})
	}
	return list, nil
}

func (l *differenceList) write(name string) error {
	var b strings.Builder
	b.WriteString(l.head)
	for _, row := range l.rows {
		fmt.Fprintf(&b, "%s\t%d\t%s\t%s\n", strings.TrimPrefix(row.file, newerName+"/"), row.n, row.fields, row.why)
	}
	return os.WriteFile(name, []byte(b.String()), 0o600)
}

func (l *differenceList) files() []string {
	var files []string
	for _, row := range l.rows {
		files = append(files, row.file)
	}
	return slices.Compact(files)
}

// lacks reports whether the embedded server is known not to send a reply, so that waiting for it is no use.
func (l *differenceList) lacks(file string, n int) bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.rows, func(r differentAnswer) bool { return r.file == file && r.n == n && r.fields == "frame" })
}

// anIndex is that of an event in a reply.
var anIndex = regexp.MustCompile(`\[\d+\]`)

// compare compares the differences of a recording with the list.
func (l *differenceList) compare(file string, found []difference) (problems []string) {
	fields, details := map[int][]string{}, map[int][]string{}
	for _, d := range found {
		fields[d.n] = append(fields[d.n], strings.ReplaceAll(anIndex.ReplaceAllString(d.field, "[]"), " ", "_"))
		details[d.n] = append(details[d.n], d.String())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var rows []differentAnswer
	for n, names := range fields {
		slices.Sort(names)
		rows = append(rows, differentAnswer{file, n, strings.Join(slices.Compact(names), " "), missingReason})
	}
	slices.SortFunc(rows, func(a, b differentAnswer) int { return a.n - b.n })
	at := slices.IndexFunc(l.rows, func(r differentAnswer) bool { return r.file == file })
	if at < 0 {
		at = len(l.rows)
	}
	end := at
	for end < len(l.rows) && l.rows[end].file == file {
		end++
	}
	old := slices.Clone(l.rows[at:end])
	for i := range rows {
		k := slices.IndexFunc(old, func(r differentAnswer) bool { return r.n == rows[i].n })
		switch {
		case k < 0:
			problems = append(problems, "not on the list: "+strings.Join(details[rows[i].n], "; "))
			continue
		case old[k].fields == chanceFields:
			rows[i].fields = chanceFields
		case old[k].fields != rows[i].fields:
			problems = append(problems, fmt.Sprintf("listed with %q: %s", old[k].fields, strings.Join(details[rows[i].n], "; ")))
		}
		rows[i].why = old[k].why
		old = slices.Delete(old, k, k+1)
	}
	for _, r := range old {
		if r.fields == chanceFields {
			rows = append(rows, r)
			continue
		}
		problems = append(problems, fmt.Sprintf("listed, and no difference any more: frame %d: %s", r.n, r.fields))
	}
	if l.update {
		if os.Getenv(updateList) == "merge" {
			rows = merged(l.rows[at:end], rows)
		}
		slices.SortFunc(rows, func(a, b differentAnswer) int { return a.n - b.n })
		l.rows = slices.Replace(l.rows, at, end, rows...)
		return nil
	}
	return problems
}

// merged returns the rows of two runs. Those that are not the same in both depend on chance.
func merged(a, b []differentAnswer) []differentAnswer {
	var rows []differentAnswer
	for _, r := range slices.Concat(a, b) {
		switch {
		case slices.ContainsFunc(rows, func(other differentAnswer) bool { return other.n == r.n }):
		case slices.Contains(a, r) && slices.Contains(b, r):
			rows = append(rows, r)
		default:
			rows = append(rows, differentAnswer{r.file, r.n, chanceFields, byChance})
		}
	}
	return rows
}

// compareMembers compares the members in a recorded document of gossip with that of an embedded server: their keys, and
// the types of the values. The line of a difference is the number of the member.
func compareMembers(t *testing.T, rec *recording) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(capturesDir, filepath.FromSlash(rec.path)))
	require.NoError(t, err)
	srv := newServed(t, server.Config{Dialect: rec.dialect()})
	p := httpPlayer{t: t, url: srv.HTTPURL()}
	ours := p.send(&httpPair{method: http.MethodGet, path: "/gossip", header: http.Header{}})
	type document struct{ Members []map[string]any }
	var recorded, got document
	require.NoError(t, json.Unmarshal(b, &recorded))
	require.NoError(t, json.Unmarshal([]byte(ours.body), &got), ours.body)
	require.Len(t, got.Members, 1)
	require.NotEmpty(t, recorded.Members)
	var found []difference
	for i, member := range recorded.Members {
		keys := maps.Clone(member)
		maps.Copy(keys, got.Members[0])
		for key := range keys {
			theirs, has := member[key]
			mine, hasOurs := got.Members[0][key]
			if has != hasOurs || fmt.Sprintf("%T", theirs) != fmt.Sprintf("%T", mine) {
				found = append(found, difference{i + 1, key, shown(theirs), shown(mine)})
			}
		}
	}
	for _, problem := range rec.unlisted(found) {
		t.Error(problem)
	}
}
