package conformance_test

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// An entry in the manifest must fail if the difference no longer exists.
func TestEntriesMustBeTrue(t *testing.T) {
	rec := &recording{diffs: []expected{{difference{14, "message", absent, `""`}, "no reason"}}}
	require.Equal(t, []string{"the manifest lists a difference that no longer exists: frame 14: message: recorded absent, ours \"\""}, rec.unlisted(nil))
}

// Replies that depend on the recorded server are not compared. The entry fails if nothing differs.
func TestAServersOwn(t *testing.T) {
	play := func(owns ...own) *player {
		rec, lines := recorded(t, basic)
		rec.owns = owns
		at(t, lines, 38).body = at(t, lines, 44).body // another reply to ReadEvent
		p := newPlayer(t, eventstoretest.Run(t, eventstoretest.ForceEmbedded()), rec, lines)
		p.play()
		return p
	}
	at38 := func(p *player) (found []difference) {
		for _, d := range p.found {
			if d.n == 38 {
				found = append(found, d)
			}
		}
		return found
	}
	p := play(own{lineRange{64, 64}, "w"})
	require.NotEmpty(t, at38(p))
	require.Empty(t, p.problems)
	p = play(own{lineRange{37, 37}, "w"}, own{lineRange{40, 40}, "same"}, own{lineRange{64, 64}, "w"})
	require.Empty(t, at38(p))
	require.Equal(t, []string{"frames 40-40, depends on the recorded server (same): nothing differs; delete the entry"}, p.problems)
}

// A position inside a record is translated to a position inside our record, in requests and in strings.
func TestPlacesInsideOfRecords(t *testing.T) {
	k := newLearned()
	x := exchange{}
	require.True(t, k.position(x, 1000, 300))
	ours, ok := k.inside(1001)
	require.True(t, ok)
	require.EqualValues(t, 301, ours)
	require.True(t, k.position(x, 1001, 301))
	_, ok = k.inside(1000 + insideOf + 1)
	require.False(t, ok)
	require.True(t, k.placedText(x, []byte("at actual pos 1001 of 7"), []byte("at actual pos 301 of 7")))
	require.False(t, k.placedText(x, []byte("at actual pos 1001 of 7"), []byte("at actual pos 302 of 7")))
	require.False(t, k.placedText(x, []byte("at actual pos 1001 of 7"), []byte("at actual pos 301 of 8")))
	require.False(t, k.placedText(x, []byte("at actual pos 1001"), []byte("at actual place 301")))
}

// Requests that were not recorded completely are restored. The hash shows whether the result is correct.
func TestCutFrames(t *testing.T) {
	const line = `{"n": 1, "conn": "a", "dir": "c2s", "cmd": 130, "name": "WriteEvents", "flags": 0, ` +
		`"corr": "546981117bad09518ba015d6de3970f1", "auth": null, "payload": "0a0178", "payload_cut": true, "payload_len": 9, "payload_sha256": "`
	sum := sha256.Sum256([]byte("\x0a\x01xxx\x32\x00\x20\x01"))
	lines, err := parseJSONL([]byte(line + hex.EncodeToString(sum[:]) + `"}`))
	require.NoError(t, err)
	require.Equal(t, "\x0a\x01xxx\x32\x00\x20\x01", string(lines[0].body))
	_, err = parseJSONL([]byte(line + `00"}`))
	require.EqualError(t, err, "line 1: cannot restore a request of 9 bytes")
}

// The manifest must have an entry for each file, a file for each entry, and no invalid entries.
func TestManifestIsComplete(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"good": {"# said\n\nfile\ta/b.jsonl\treplay\napart\ta/b.jsonl\t1-2\twhy\ndiff\ta/b.jsonl\t1\tresult\tx\t*\twhy\n" +
			"words\ta/b.jsonl\t3\twhy\nbytes\ta/b.jsonl\t4\t0.5\t00ff\twhy\n", ""},
		"no entry":             {"# nothing\n", "a/b.jsonl is not in the manifest"},
		"no file":              {"file\ta/b.jsonl\tparse\nfile\tc.jsonl\tparse\n", "c.jsonl is in the manifest, but the file does not exist"},
		"twice":                {"file\ta/b.jsonl\tparse\nfile\ta/b.jsonl\tparse\n", "manifest.tsv:2: a/b.jsonl has two entries of the kind file"},
		"no mode":              {"file\ta/b.jsonl\tplay\n", `manifest.tsv:1: unknown mode "play"`},
		"mode missing":         {"file\ta/b.jsonl\n", "manifest.tsv:1: entries of the kind file need 3 columns, got 2"},
		"no reason":            {"file\ta/b.jsonl\treplay\napart\ta/b.jsonl\t1-2\t\n", "manifest.tsv:2: a column is empty"},
		"no such kind":         {"fil\ta/b.jsonl\tparse\n", `manifest.tsv:1: unknown kind "fil", expected one of file, words, apart, loose, beats, race, own, before, bytes, diff, rule`},
		"no pattern":           {"rule\t.*\t(\t.*\t.*\twhy\n", "manifest.tsv:1: error parsing regexp: missing closing ): `(?s)^(()$`"},
		"not replayed":         {"file\ta/b.jsonl\tparse\napart\ta/b.jsonl\t1-2\twhy\n", "manifest.tsv:2: a/b.jsonl is not played"},
		"entry without a file": {"apart\ta/b.jsonl\t1-2\twhy\n", "manifest.tsv:1: a/b.jsonl has no entry of the kind file before this line"},
		"overlap":              {"file\ta/b.jsonl\treplay\napart\ta/b.jsonl\t1-5\tw\napart\ta/b.jsonl\t2-3\tw\n", "manifest.tsv:3: the range 2-3 overlaps another one"},
		"backward":             {"file\ta/b.jsonl\treplay\napart\ta/b.jsonl\t5-2\twhy\n", "manifest.tsv:2: invalid range 5-2"},
		"no range":             {"file\ta/b.jsonl\treplay\napart\ta/b.jsonl\tall\twhy\n", `manifest.tsv:2: invalid range "all"`},
		"own overlaps":         {"file\ta/b.jsonl\ttimed\nown\ta/b.jsonl\t2-3\tw\nrace\ta/b.jsonl\t1-5\tw\n", "manifest.tsv:3: the range 1-5 overlaps another one"},
		"words overlap":        {"file\ta/b.jsonl\ttimed\napart\ta/b.jsonl\t2-3\tw\nwords\ta/b.jsonl\t1-5\tw\n", "manifest.tsv:3: the range 1-5 overlaps another one"},
		"a race of words":      {"file\ta/b.jsonl\ttimed\nwords\ta/b.jsonl\t2-3\tw\nrace\ta/b.jsonl\t3-4\tw\n", "manifest.tsv:3: the range 3-4 overlaps another one"},
		"before it":            {"file\ta/b.jsonl\tprojections\nbefore\ta/b.jsonl\ta-1 $$a-2\tt\t{}\t-\twhy\n", ""},
		"before the time":      {"file\ta/b.jsonl\ttimed\nbefore\ta/b.jsonl\ta\tt\t-\t-\twhy\n", "manifest.tsv:2: a/b.jsonl cannot have entries of the kind before"},
		"invalid bytes":        {"file\ta/b.jsonl\treplay\nbytes\ta/b.jsonl\t1\t5\t0\twhy\n", "manifest.tsv:2: encoding/hex: odd length hex string"},
		"the same difference":  {"file\ta/b.jsonl\treplay\ndiff\ta/b.jsonl\t1\tf\tx\ty\tw\ndiff\ta/b.jsonl\t1\tf\tx\ty\tw\n", "manifest.tsv:3: the difference of frame 1, f is listed twice"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.Mkdir(filepath.Join(dir, "a"), 0o700))
			for file, text := range map[string]string{"a/b.jsonl": "", "a/README.md": "|---|---|\n| b.jsonl | what |\n", "README.md": ""} {
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
			}
			require.NoError(t, os.WriteFile(filepath.Join(dir, manifestName), []byte(c.text), 0o600))
			_, err := readManifest(dir)
			if c.want == "" {
				require.NoError(t, err)
			} else {
				require.EqualError(t, err, c.want)
			}
		})
	}
}

// Each recording must be in the table of the README.md in its directory.
func TestReadmesTell(t *testing.T) {
	for name, text := range map[string]string{"not a word": "", "another": "\n| ab.jsonl | what |\n", "by the way": "b.jsonl is there"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"b.jsonl": "", readmeName: text, manifestName: "file\tb.jsonl\tparse\n"} {
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
			}
			_, err := readManifest(dir)
			require.EqualError(t, err, "b.jsonl is not in the table of README.md")
		})
	}
	m, err := readManifest(capturesDir)
	require.NoError(t, err)
	for path, want := range map[string]mode{
		"cluster-4.1.4/bad-frames.jsonl": modeReplay, "cluster-4.1.4/heartbeat.jsonl": modeTimed, "eventstore-4.1.4/idle-and-bad.jsonl": modeTimed,
	} {
		i := slices.IndexFunc(m.files, func(r *recording) bool { return r.path == path })
		require.NotEqual(t, -1, i, path)
		require.Equal(t, want, m.files[i].mode, path)
	}
}

func TestRawBytesMustBeComplete(t *testing.T) {
	_, err := parseJSONL([]byte(`{"n": 1, "conn": "a", "dir": "c2s", "raw": "1200", "rawlen": 22, "note": "not all of it"}`))
	require.EqualError(t, err, "line 1: got 2 bytes, but rawlen is 22")
}

// Requests that the recording only describes in words are left out, or sent as the bytes in the manifest. An entry
// that does neither fails.
func TestRequestsDescribedInWords(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel() // the test waits for a frame that does not come
	lines, err := parseJSONL([]byte(`{"n": 1, "ms": 0, "event": "connected", "conn": "a"}
{"n": 2, "ms": 1, "event": "step", "what": "a ping, byte by byte"}
{"n": 3, "ms": 90, "conn": "a", "dir": "s2c", "cmd": 4, "name": "Pong", "flags": 0, "corr": "546981117bad09518ba015d6de3970f1", "auth": null, "payload": ""}
{"n": 4, "ms": 91, "event": "write of one event with 1 MiB of data"}
{"n": 5, "ms": 92, "event": "connection ended", "conn": "a", "how": "client closed", "rest": ""}
`))
	require.NoError(t, err)
	play := func(rec *recording) *player {
		p := newPlayer(t, eventstoretest.Run(t, eventstoretest.ForceEmbedded()), rec, lines)
		p.wait = 3 * time.Second
		p.play()
		return p
	}
	b, err := hex.DecodeString("120000000300546981117bad09518ba015d6de3970f1")
	require.NoError(t, err)
	p := play(&recording{words: []inWords{{lineRange{4, 4}, "w", false}}, bytes: []inBytes{{1, 1, b, "w"}}})
	require.Empty(t, p.problems)
	require.Empty(t, p.found)
	require.Equal(t, 1, p.compared)

	p = play(&recording{words: []inWords{{lineRange{2, 2}, "w", false}}, bytes: []inBytes{{2, 1, b, "w"}}})
	require.Equal(t, []string{
		"bytes after line 2: the line has no connection", "line 4 cannot be played, and the manifest does not leave it out",
		"frames 2-2, described in words (w): there is nothing to leave out",
	}, p.problems)
	require.Equal(t, []difference{{3, "frame", "Pong", none}}, p.found)
}

// Replies that depend on chance are not compared, but each request must have a reply of the right kind. An entry
// without such replies fails.
func TestRaces(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel() // the test waits for a frame that does not come
	lines, err := parseJSONL([]byte(`{"n": 1, "event": "connected", "conn": "a"}
{"n": 2, "conn": "a", "dir": "c2s", "cmd": 3, "name": "Ping", "flags": 0, "corr": "546981117bad09518ba015d6de3970f1", "auth": null, "payload": "01"}
{"n": 3, "conn": "a", "dir": "s2c", "cmd": 4, "name": "Pong", "flags": 0, "corr": "546981117bad09518ba015d6de3970f1", "auth": null, "payload": "02"}
{"n": 4, "conn": "a", "dir": "s2c", "cmd": 4, "name": "Pong", "flags": 0, "corr": "546981117bad09518ba015d6de3970f1", "auth": null, "payload": "01"}
{"n": 5, "conn": "a", "dir": "c2s", "cmd": 3, "name": "Ping", "flags": 0, "corr": "00006981117bad09518ba015d6de3970", "auth": null, "payload": "01"}
{"n": 6, "conn": "a", "dir": "s2c", "cmd": 131, "name": "WriteEventsCompleted", "flags": 0, "corr": "00006981117bad09518ba015d6de3970", "auth": null, "payload": "01"}
`))
	require.NoError(t, err)
	rec := &recording{races: []race{{lineRange{3, 6}, "w"}, {lineRange{1, 2}, "none"}}}
	p := newPlayer(t, eventstoretest.Run(t, eventstoretest.ForceEmbedded()), rec, lines)
	p.wait = 3 * time.Second
	p.play()
	require.Equal(t, []string{"frames 1-2, depends on chance (none): these lines have no reply"}, p.problems)
	require.Equal(t, []difference{{4, "frame", "Pong", none}, {6, "command", "WriteEventsCompleted", "Pong 01"}}, p.found)
}

// Requests over HTTP in a recording are compared too. Their results on other connections may come before them in the
// recording.
func TestHTTPInARecording(t *testing.T) {
	lines, err := parseJSONL([]byte(`{"n": 1, "event": "connected", "conn": "a"}
{"n": 2, "event": "http", "request": "POST /users/", "auth": ["admin", "changeit"], "body_sent": "{\"loginName\": \"x\", \"password\": \"y\"}", "status": 201, "reason": "Created", "headers": {"Location": "http://127.0.0.1:2123/users/x", "Content-Type": "application/json; charset=utf-8"}, "body": "{\"loginName\": \"x\", \"success\": true, \"error\": \"Success\", \"msgTypeId\": 0}"}
{"n": 3, "conn": "a", "dir": "c2s", "cmd": 3, "name": "Ping", "flags": 1, "corr": "546981117bad09518ba015d6de3970f1", "auth": ["x", "y"], "payload": ""}
{"n": 4, "conn": "a", "dir": "s2c", "cmd": 4, "name": "Pong", "flags": 0, "corr": "546981117bad09518ba015d6de3970f1", "auth": null, "payload": ""}
`))
	require.NoError(t, err)
	p := newPlayer(t, newServed(t, server.Config{}), &recording{}, lines)
	p.play()
	require.Empty(t, p.problems)
	require.Len(t, p.found, 1)
	require.Equal(t, "body.msgTypeId", p.found[0].field)

	p = newPlayer(t, newServed(t, server.Config{HTTP: server.Off}), &recording{}, lines[:2])
	p.play()
	require.Equal(t, []string{"line 2 needs the HTTP server, which is off"}, p.problems)
}
