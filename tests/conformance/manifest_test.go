package conformance_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	capturesDir  = "../../testdata/captures"
	manifestName = "manifest.tsv"
	readmeName   = "README.md"
)

// A mode says how a recording is played and compared.
type mode string

const (
	// modeReplay sends the requests to the embedded server and compares the replies.
	modeReplay mode = "replay"
	// modeProjections does the same with a server that has system projections. It sends each request after the
	// projections have handled the events before it, as the recording program did.
	modeProjections mode = "projections"
	// modeTimed does the same in virtual time. The requests are sent at the recorded times, and the replies must
	// arrive at the recorded times.
	modeTimed mode = "timed"
	// modeParse only decodes the replies.
	modeParse mode = "parse"
	// modeCluster sends the requests to the nodes of an embedded cluster.
	modeCluster mode = "cluster"
	// modeKept is for a recording that no test reads. It is the evidence for a constant or a statement.
	modeKept mode = "kept"
	// modeHTTP sends requests over HTTP to a server with projections.
	modeHTTP mode = "http"
	// modeManaging makes package admin repeat the requests that manage a projection.
	modeManaging mode = "managing"
	// modeMembers compares the keys and types of the members in one gossip document with those of the embedded server.
	modeMembers mode = "members"
)

// manifest is the content of testdata/captures/manifest.tsv. The comments in that file describe its format.
type manifest struct {
	files []*recording
	rules []*rule // for all recordings
}

// rule is a kind of difference that many recordings have. All columns are patterns for the complete value.
type rule struct {
	recording, field, recorded, ours *regexp.Regexp
	why                              string
	used                             atomic.Bool
}

func (r *rule) String() string { return fmt.Sprintf("%s, %s (%s)", r.recording, r.field, r.why) }

// newRule parses the columns of a rule.
func newRule(columns []string) (*rule, error) {
	r := &rule{why: columns[4]}
	var errs [4]error
	for i, to := range []**regexp.Regexp{&r.recording, &r.field, &r.recorded, &r.ours} {
		*to, errs[i] = regexp.Compile("(?s)^(" + columns[i] + ")$")
	}
	return r, errors.Join(errs[:]...)
}

// is reports whether a difference of a recording is of this kind.
func (r *rule) is(path string, d difference) bool {
	fits := r.recording.MatchString(path) && r.field.MatchString(d.field) && r.recorded.MatchString(d.recorded) && r.ours.MatchString(d.ours)
	if fits {
		r.used.Store(true)
	}
	return fits
}

// recording has the entries of one file in the manifest.
type recording struct {
	path   string // relative to the directory of the manifest
	mode   mode
	words  []inWords
	races  []race
	owns   []own
	before []earlier
	bytes  []inBytes
	beats  bool          // the heartbeats of a timed recording are not compared
	loose  time.Duration // how much earlier or later the server may send something, in addition to the usual tolerance
	diffs  []expected

	rules []*rule         // of the manifest
	list  *differenceList // of a newer server: the replies that differ
}

// lineRange is a range of lines.
type lineRange struct{ from, to int }

func (r lineRange) has(n int) bool { return r.from <= n && n <= r.to }

// inWords is a range of lines that cannot be played, because the recording only describes in words what was sent. If
// apart is set, the lines could be played but are left out.
type inWords struct {
	lineRange
	why   string
	apart bool
}

func (w inWords) String() string {
	if w.apart {
		return fmt.Sprintf("frames %d-%d, left out (%s)", w.from, w.to, w.why)
	}
	return fmt.Sprintf("frames %d-%d, described in words (%s)", w.from, w.to, w.why)
}

// race is a range of replies to requests that were in flight together. Their content and order depend on chance.
type race struct {
	lineRange
	why string
}

func (r race) String() string {
	return fmt.Sprintf("frames %d-%d, depends on chance (%s)", r.from, r.to, r.why)
}

// own is a range of requests whose replies depend on the events in the log of the recorded server.
type own struct {
	lineRange
	why string
}

func (o own) String() string {
	return fmt.Sprintf("frames %d-%d, depends on the recorded server (%s)", o.from, o.to, o.why)
}

// inBytes has bytes that the recording only describes in words. The client has sent them after line n on the same
// connection, one at a time.
type inBytes struct {
	n     int
	every float64 // ms
	bytes []byte
	why   string
}

// expected is a difference that has a reason.
type expected struct {
	difference // the value "*" for ours matches every value
	why        string
}

func (e expected) is(d difference) bool {
	return e.n == d.n && e.field == d.field && e.recorded == d.recorded && (e.ours == "*" || e.ours == d.ours)
}

func readManifest(dir string) (*manifest, error) {
	b, err := os.ReadFile(filepath.Join(dir, manifestName))
	if err != nil {
		return nil, err
	}
	m := &manifest{}
	at := 0
	for text := range strings.Lines(string(b)) {
		at++
		text = strings.TrimRight(text, "\r\n")
		if text == "" || strings.HasPrefix(text, "#") {
			continue
		}
		if err := m.entry(strings.Split(text, "\t")); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", manifestName, at, err)
		}
	}
	return m, m.complete(dir)
}

// kinds has the kinds of entries, and their numbers of columns.
var kinds = []struct {
	name    string
	columns int
}{
	{"file", 3},
	{"words", 4},
	{"apart", 4},
	{"loose", 4},
	{"beats", 3},
	{"race", 4},
	{"own", 4},
	{"before", 7},
	{"bytes", 6},
	{"diff", 7},
	{"rule", 6},
}

// columnsOf returns the number of columns for a kind of entry.
func columnsOf(kind string) (int, error) {
	var names []string
	for _, k := range kinds {
		if k.name == kind {
			return k.columns, nil
		}
		names = append(names, k.name)
	}
	return 0, fmt.Errorf("unknown kind %q, expected one of %s", kind, strings.Join(names, ", "))
}

func (m *manifest) entry(columns []string) error {
	kind, path := columns[0], ""
	if len(columns) > 1 {
		path = columns[1]
	}
	i := slices.IndexFunc(m.files, func(r *recording) bool { return r.path == path })
	switch want, err := columnsOf(kind); {
	case err != nil:
		return err
	case len(columns) != want:
		return fmt.Errorf("entries of the kind %s need %d columns, got %d", kind, want, len(columns))
	case slices.Contains(columns, ""):
		return fmt.Errorf("a column is empty")
	case kind == "rule":
		r, err := newRule(columns[1:])
		m.rules = append(m.rules, r)
		return err
	case kind == "file" && i >= 0:
		return fmt.Errorf("%s has two entries of the kind file", path)
	case kind == "file":
		r := &recording{path: path, mode: mode(columns[2])}
		m.files = append(m.files, r)
		if !slices.Contains([]mode{modeReplay, modeProjections, modeTimed, modeParse, modeCluster, modeKept, modeHTTP, modeManaging, modeMembers}, r.mode) {
			return fmt.Errorf("unknown mode %q", r.mode)
		}
		return nil
	case i < 0:
		return fmt.Errorf("%s has no entry of the kind file before this line", path)
	case m.files[i].mode == modeHTTP && !slices.Contains([]string{"apart", "own", "before", "diff"}, kind):
		return fmt.Errorf("%s has the mode http and cannot have entries of the kind %s", path, kind)
	case !slices.Contains([]mode{modeReplay, modeProjections, modeTimed, modeCluster, modeHTTP}, m.files[i].mode):
		return fmt.Errorf("%s is not played", path)
	}
	r := m.files[i]
	switch kind {
	case "words":
		return r.tellInWords(columns[2:], false)
	case "apart":
		return r.tellInWords(columns[2:], true)
	case "beats":
		r.beats = true
		return nil
	case "loose":
		return r.loosen(columns[2:])
	case "race":
		return r.leaveToChance(columns[2:])
	case "own":
		return r.leaveToServer(columns[2:])
	case "before":
		return r.storeBefore(columns[2:])
	case "bytes":
		return r.tellInBytes(columns[2:])
	default:
		return r.expect(columns[2:])
	}
}

// newRange parses a range. It must not overlap the other ranges.
func (r *recording) newRange(column string) (lineRange, error) {
	from, to, isRange := strings.Cut(column, "-")
	if !isRange {
		to = from
	}
	var in lineRange
	var errs [2]error
	in.from, errs[0] = strconv.Atoi(from)
	in.to, errs[1] = strconv.Atoi(to)
	overlaps := func(other lineRange) bool { return in.from <= other.to && other.from <= in.to }
	switch {
	case errs != [2]error{}:
		return in, fmt.Errorf("invalid range %q", column)
	case in.from > in.to:
		return in, fmt.Errorf("invalid range %s", column)
	case slices.ContainsFunc(r.words, func(w inWords) bool { return overlaps(w.lineRange) }),
		slices.ContainsFunc(r.races, func(c race) bool { return overlaps(c.lineRange) }),
		slices.ContainsFunc(r.owns, func(o own) bool { return overlaps(o.lineRange) }):
		return in, fmt.Errorf("the range %s overlaps another one", column)
	}
	return in, nil
}

func (r *recording) tellInWords(columns []string, apart bool) error {
	in, err := r.newRange(columns[0])
	r.words = append(r.words, inWords{in, columns[1], apart})
	return err
}

func (r *recording) loosen(columns []string) error {
	ms, err := strconv.Atoi(columns[0])
	r.loose = time.Duration(ms) * time.Millisecond
	return err
}

func (r *recording) leaveToChance(columns []string) error {
	in, err := r.newRange(columns[0])
	r.races = append(r.races, race{in, columns[1]})
	return err
}

func (r *recording) leaveToServer(columns []string) error {
	in, err := r.newRange(columns[0])
	r.owns = append(r.owns, own{in, columns[1]})
	return err
}

func (r *recording) tellInBytes(columns []string) error {
	said := inBytes{why: columns[3]}
	var errs [3]error
	said.n, errs[0] = strconv.Atoi(columns[0])
	said.every, errs[1] = strconv.ParseFloat(columns[1], 64)
	said.bytes, errs[2] = hex.DecodeString(columns[2])
	r.bytes = append(r.bytes, said)
	return errors.Join(errs[:]...)
}

func (r *recording) expect(columns []string) error {
	n, err := strconv.Atoi(columns[0])
	if err != nil {
		return err
	}
	e := expected{difference{n, columns[1], columns[2], columns[3]}, columns[4]}
	if slices.ContainsFunc(r.diffs, func(other expected) bool { return other.is(e.difference) }) {
		return fmt.Errorf("the difference of frame %d, %s is listed twice", e.n, e.field)
	}
	r.diffs = append(r.diffs, e)
	return nil
}

// complete checks that each file has an entry and is in the README.md of its directory, and that each entry has a file.
func (m *manifest) complete(dir string) error {
	var files []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != dir && (d.Name() == newerName || d.Name() == "grpc") {
			return fs.SkipDir // the first has a manifest of its own, and tests/official reads the second
		}
		if err != nil || d.IsDir() || slices.Contains([]string{manifestName, readmeName, listName}, d.Name()) {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		files = append(files, filepath.ToSlash(rel))
		return err
	})
	if err != nil {
		return err
	}
	for _, file := range files {
		if !slices.ContainsFunc(m.files, func(r *recording) bool { return r.path == file }) {
			return fmt.Errorf("%s is not in the manifest", file)
		}
	}
	for _, r := range m.files {
		if !slices.Contains(files, r.path) {
			return fmt.Errorf("%s is in the manifest, but the file does not exist", r.path)
		}
		folder, name := path.Split(r.path)
		readme, err := os.ReadFile(filepath.Join(dir, filepath.FromSlash(folder), readmeName))
		if err != nil {
			return err
		}
		// A line of the table begins with the name.
		if !strings.Contains(string(readme), "\n| "+name+" |") {
			return fmt.Errorf("%s is not in the table of %s%s", name, folder, readmeName)
		}
	}
	return nil
}

// unlisted compares the differences that were found with those in the manifest, and returns a description of each
// mistake.
func (r *recording) unlisted(found []difference) []string {
	var problems []string
	others, used := r.others(found)
	if r.list != nil {
		problems = r.list.compare(r.path, others)
	} else {
		for _, d := range others {
			problems = append(problems, d.String())
		}
	}
	for i, e := range r.diffs {
		if !used[i] {
			problems = append(problems, "the manifest lists a difference that no longer exists: "+e.String())
		}
	}
	return problems
}

// others returns the differences that the manifest does not have, and which of its entries were found.
func (r *recording) others(found []difference) (others []difference, used []bool) {
	used = make([]bool, len(r.diffs))
	for _, d := range found {
		i := slices.IndexFunc(r.diffs, func(e expected) bool { return e.is(d) })
		switch {
		case i >= 0:
			used[i] = true
		case !slices.ContainsFunc(r.rules, func(kind *rule) bool { return kind.is(r.path, d) }):
			others = append(others, d)
		}
	}
	return others, used
}
