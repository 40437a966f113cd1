package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/chief"
)

// readSidesOf reads the settings of read sides, and returns them with the log and the error.
func readSidesOf(t *testing.T, environ ...string) (readSidesSettings, string, error) {
	t.Helper()
	e := newEnvironment(append(environ, "COS_READ_SIDE_ENABLED=true"))
	s := readReadSides(e)
	var log bytes.Buffer
	for _, write := range s.deferredLogs {
		write(t.Context(), slog.New(slog.NewTextHandler(&log, nil)))
	}
	return s, log.String(), e.err()
}

// writeFiles writes files into a new directory. A string that begins with "-> " makes a link.
func writeFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		if target, ok := strings.CutPrefix(text, "-> "); ok {
			require.NoError(t, os.Symlink(target, path))
		} else {
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		}
	}
	return dir
}

func idsOf(s readSidesSettings) (ids []string) {
	for _, side := range s.sides {
		ids = append(ids, side.id)
	}
	return ids
}

const twoReadSides = `# The read model of the accounts.
readSideId: "bank-db"
protocol: http
host: "localhost"
port: 100
useTls: true
timeout: 60000
autoStart: false
enabled: true
failurePolicy: "REPLAY_SKIP"
---
readSideId: audit
host: 10.0.0.7
port: 200
`

var bankDB = readSideSettings{
	id: "bank-db", protocol: "http", host: "localhost", port: 100, tls: true, timeout: time.Minute, policy: "REPLAY_SKIP",
}

func TestReadSidesOfAFile(t *testing.T) {
	path := filepath.Join(writeFiles(t, map[string]string{"read-sides": twoReadSides}), "read-sides")
	s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+path, "COS_READ_SIDE_CONFIG__HOST__other=ignored")
	require.NoError(t, err)
	require.Equal(t, []readSideSettings{
		{id: "audit", protocol: "grpc", host: "10.0.0.7", port: 200, autoStart: true, timeout: 30 * time.Second}, bankDB,
	}, s.sides)
	require.Empty(t, log)
}

func inUTF16(order binary.AppendByteOrder, text string) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		data = order.AppendUint16(data, unit)
	}
	return string(data)
}

func TestNoBreakSpaceIsNamedIfItCausesAnError(t *testing.T) {
	const (
		afterAKey = "# a\u00a0comment\nreadSideId:\u00a0 a\nhost: h\nport: 1\n"
		harmless  = 0
	)
	for name, c := range map[string]struct {
		text string
		line int
	}{
		"after a key":           {afterAKey, 2},
		"byte-order mark":       {"\ufeff" + afterAKey, 2},
		"CRLF":                  {strings.ReplaceAll(afterAKey, "\n", "\r\n"), 2},
		"UTF-16, little endian": {inUTF16(binary.LittleEndian, afterAKey), 2},
		"UTF-16, big endian":    {inUTF16(binary.BigEndian, afterAKey), 2},
		"after each key":        {"readSideId:\u00a0a\nhost:\u00a0h\nport:\u00a01\n", 1},
		"before a comment":      {"readSideId: a\nhost: h\nport: 1\u00a0# gRPC\n", 3},
		"in a comment":          {"readSideId: a # a\u00a0b\n  host: h\n", harmless},
		"in quotes":             {"note: \"a\u00a0b\"\nmore: 'a\u00a0b'\n  host: h\n", harmless},
		"in an unused value":    {"readSideId: a\nnote: a\u00a0b\nport: 1\n", harmless},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"a.yaml": c.text}))
			require.Error(t, err)
			if c.line == harmless {
				require.NotContains(t, err.Error(), "no-break")
				return
			}
			require.ErrorContains(t, err, fmt.Sprintf("a.yaml, line %d has a no-break space", c.line))
		})
	}
}

// Editors, Windows and people write the same settings in many ways.
func TestFilesOfReadSidesAsPeopleWriteThem(t *testing.T) {
	replaced := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(twoReadSides) }
	for name, text := range map[string]string{
		"byte-order mark":          "\ufeff" + twoReadSides,
		"a mark in each document":  "\ufeff" + replaced("---\n", "---\n\ufeff"),
		"UTF-16, little endian":    inUTF16(binary.LittleEndian, twoReadSides),
		"UTF-16, big endian":       inUTF16(binary.BigEndian, twoReadSides),
		"lines of Windows":         replaced("\n", "\r\n"),
		"blank lines":              replaced("\n", "\n\n \t\n"),
		"no line end":              strings.TrimSuffix(twoReadSides, "\n"),
		"tabs after the colons":    replaced(": ", ":\t"),
		"tabs before the keys":     "\t" + replaced("\n---\n", "\n---\n\t", "200\n", "200\n", "\n", "\n\t"),
		"empty documents":          "---\n---\n# nothing\n" + replaced("---", "---\n---\n") + "---\n",
		"other case":               replaced("readSideId", "READSIDEID", "useTls", "usetls", "host:", "Host:", "http", "HTTP", "true", "TRUE", "REPLAY_SKIP", "replay_skip"),
		"words with _ and -":       replaced("readSideId", "read_side_id", "useTls", "use-tls", "autoStart", "AUTO_START"),
		"quotes around all values": replaced("100", `"100"`, "true", "'true'", "false", `"false"`, "60000", `"60000"`),
		"yes and no":               replaced("true", "yes", "false", "off"),
		"a unit":                   replaced("60000", "1m"),
		"in braces":                `{"readSideId": "audit", "host": "10.0.0.7", "port": 200}` + "\n---\n" + replaced("---\nreadSideId: audit\nhost: 10.0.0.7\nport: 200\n", ""),
		"without values":           replaced("port: 200\n", "port: 200\nfailurePolicy:\ntimeout: null\nuseTls: \"\"\nprotocol: ~\n"),
	} {
		t.Run(name, func(t *testing.T) {
			s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"a.yaml": text}))
			require.NoError(t, err)
			require.Equal(t, []string{"audit", "bank-db"}, idsOf(s))
			require.Equal(t, bankDB, s.sides[1])
			require.Equal(t, 30*time.Second, s.sides[0].timeout)
			require.Empty(t, log)
		})
	}
}

func readSideFile(id string) string { return "readSideId: " + id + "\nhost: h\nport: 1\n" }

func TestReadSidesOfADirectory(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"b.yaml": readSideFile("b"), "a.yml": readSideFile("a"), "below/it/C.YAML": readSideFile("c"),
		"README.md": "# Read sides", "old.yaml~": readSideFile("a"), ".a.yaml.swp": "\x00", "._a.yaml": "\x00",
		"again.yaml": "-> b.yaml", "loop": "-> .", "empty.yaml": "",
		"no-extension": readSideFile("d"), "e.conf": readSideFile("e"), "f.json": `{"readSideId": "f", "host": "h", "port": 1}`,
	})
	s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+dir)
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b", "c", "d", "e", "f"}, idsOf(s))
	require.Contains(t, log, "ignoring files that have no readSideId or are backup copies")
	require.Contains(t, log, "README.md")
	require.Contains(t, log, "old.yaml~")
	require.Contains(t, log, "number=2\n")
}

// In such a directory, each file is a link to a file in a hidden directory, which is a link too.
func TestReadSidesOfAConfigMap(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"..2026_12_23/a.yaml": readSideFile("a"), "..2026_12_23/below/b.yaml": readSideFile("b"), "..data": "-> ..2026_12_23",
		"a.yaml": "-> ..data/a.yaml", "below": "-> ..data/below", "..2026_12_23/c": readSideFile("c"), "c": "-> ..data/c",
	})
	s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+dir)
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b", "c"}, idsOf(s))
	require.Empty(t, log)
}

func TestReadSidesOfVariables(t *testing.T) {
	s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG=",
		"COS_READ_SIDE_CONFIG__HOST__RS1=host1", "COS_READ_SIDE_CONFIG__PORT__RS1=1",
		"COS_READ_SIDE_CONFIG__PROTOCOL__bank-db=HTTP", "COS_READ_SIDE_CONFIG__HOST__bank-db=localhost", "COS_READ_SIDE_CONFIG__PORT__bank-db=100",
		"COS_READ_SIDE_CONFIG__USE_TLS__bank-db=true", "COS_READ_SIDE_CONFIG__TIMEOUT__bank-db=60000", "COS_READ_SIDE_CONFIG__AUTO_START__bank-db=false",
		"COS_READ_SIDE_CONFIG__ENABLED__bank-db=true", "COS_READ_SIDE_CONFIG__FAILURE_POLICY__bank-db=Replay_Skip")
	require.NoError(t, err)
	require.Equal(t, []readSideSettings{
		{id: "RS1", protocol: "grpc", host: "host1", port: 1, autoStart: true, timeout: 30 * time.Second}, bankDB,
	}, s.sides)
	require.Empty(t, log)
}

func TestDisabledReadSides(t *testing.T) {
	disabled := readSideFile("a") + "enabled: false\n"
	s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"a.yaml": disabled + "---\n" + readSideFile("a") + "---\n" + readSideFile("b")}))
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b"}, idsOf(s), "a disabled read side does not use its id")
	require.Contains(t, log, `msg="read side is disabled" read_side=a`)

	s, log, err = readSidesOf(t, "COS_READ_SIDE_CONFIG__HOST__a=h", "COS_READ_SIDE_CONFIG__PORT__a=1", "COS_READ_SIDE_CONFIG__ENABLED__a=no")
	require.NoError(t, err)
	require.Empty(t, s.sides)
	require.Contains(t, log, `msg="read side is disabled" read_side=a`)

	e := newEnvironment([]string{"COS_READ_SIDE_CONFIG=none", "COS_NUM_SHARDS=0"})
	require.Equal(t, readSidesSettings{}, readReadSides(e))
	require.NoError(t, e.err())
}

func TestNoReadSides(t *testing.T) {
	for _, variable := range []string{"", "COS_READ_SIDE_CONFIG=" + t.TempDir(), "COS_READ_SIDE_CONFIG__HOST__a="} {
		s, log, err := readSidesOf(t, variable)
		require.NoError(t, err)
		require.Empty(t, s.sides)
		require.Contains(t, log, "read sides are enabled, but none is configured", variable)
	}
}

func TestSettingsOfAllReadSides(t *testing.T) {
	s, _, err := readSidesOf(t)
	require.NoError(t, err)
	require.Equal(t, 16, s.shards)
	require.False(t, s.useBreaker)

	s, _, err = readSidesOf(t, "COS_NUM_SHARDS=9", "COS_READ_SIDE_BREAKER_ENABLED=true")
	require.NoError(t, err)
	require.Equal(t, 9, s.shards, "the default until 2023")
	require.True(t, s.useBreaker)
	require.Equal(t, chief.BreakerConfig{Failures: 5, CallTimeout: 10 * time.Second, Reset: time.Minute}, s.breaker)

	s, _, err = readSidesOf(t, "COS_READ_SIDE_BREAKER_ENABLED=true", "COS_READ_SIDE_BREAKER_MAX_FAILURES=7",
		"COS_READ_SIDE_BREAKER_CALL_TIMEOUT=2000", "COS_READ_SIDE_BREAKER_RESET_TIMEOUT=2 minutes")
	require.NoError(t, err)
	require.Equal(t, chief.BreakerConfig{Failures: 7, CallTimeout: 2 * time.Second, Reset: 2 * time.Minute}, s.breaker)
}

// The log names settings without an effect, such as those with a wrong name.
func TestUnknownSettingsOfAReadSide(t *testing.T) {
	s, log, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"a.yaml": readSideFile("a") + "timeuot: 5\nlabels: {a: [b]}\n"}))
	require.NoError(t, err)
	require.Equal(t, []string{"a"}, idsOf(s))
	require.Regexp(t, `ignoring unknown read side settings.* file=\S+a.yaml read_side=a settings="\[timeuot labels\]"`, log)
}

// The messages name the location, the read side, the setting, the value and what is allowed.
func TestFilesOfReadSidesThatAreNotValid(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"port":                  {"readSideId: a\nhost: h\nport: some-port\n", `a.yaml, line 1: read side "a": port must be a number from 1 to 65535, got "some-port"`},
		"second document":       {readSideFile("b") + "---\n# a\nreadSideId: a\nhost: h\nport: 0\n", `a.yaml, line 6: read side "a": port must be a number from 1 to 65535, got "0"`},
		"no port":               {"readSideId: a\nhost: h\n", `read side "a": port is not set: it must be a number`},
		"no host":               {"readSideId: a\nport: 1\n", `read side "a": host is not set: it must be a host name`},
		"no id":                 {"host: h\nport: 1\n", `read side "": readSideId is not set: it must be letters and digits, with "-" and "_" between them`},
		"no ids":                {"host: h\nport: 1\n---\nhost: h\nport: 1\n", `a.yaml, line 4: read side "": readSideId is not set`},
		"id":                    {readSideFile("a;"), `readSideId must be letters and digits, with "-" and "_" between them, got "a;"`},
		"policy":                {readSideFile("a") + "failurePolicy: REPLAY-STOP\n", `failurePolicy must be stop, skip, replay_stop, replay_skip, got "REPLAY-STOP"`},
		"protocol":              {readSideFile("a") + "protocol: tcp\n", `protocol must be grpc, http, got "tcp"`},
		"boolean":               {readSideFile("a") + "enabled: maybe\n", `enabled must be true or false, got "maybe"`},
		"timeout":               {readSideFile("a") + "timeout: -1\n", `timeout must be a duration from 1ms to 8760h0m0s`},
		"a misspelled key":      {"readSideId: a\nhots: h\nport: 1\n", `unknown settings ["hots"]`},
		"twice":                 {readSideFile("a") + "Port: 2\n", `read side "a": port is set twice`},
		"a list for a host":     {"readSideId: a\nhost: [h]\nport: 1\n", `host must be a single value`},
		"a list":                {"- readSideId: a\n", `a.yaml, line 1: a read side must have lines such as "host: localhost", and a line "---" before the next read side`},
		"a word":                {"hello\n", `a.yaml, line 1: a read side must have lines`},
		"syntax":                {"readSideId: a\n  host: h\n", `a.yaml, line 2 is not valid YAML: mapping values are not allowed in this context`},
		"Latin-1":               {"# f\xfcr\n" + readSideFile("a"), `a.yaml: invalid leading UTF-8 octet (value: 252): save the file as UTF-8`},
		"UTF-16 without a mark": {"p\x00:\x00 \x001\x00", `control characters are not allowed (value: 0): save the file as UTF-8`},
		"too large":             {strings.Repeat("#", maxFile+1), "a.yaml: a read side configuration file cannot be larger than 1 MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"a.yaml": c.text}))
			require.ErrorContains(t, err, c.want)
			for line := range strings.Lines(err.Error()) {
				require.Contains(t, line, "a.yaml")
				require.NotContains(t, line, "two read sides")
			}
		})
	}
	_, _, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"1.yaml": readSideFile("a"), "2.yaml": readSideFile("a")}))
	require.Regexp(t, `two read sides have the ID "a", in \S+1.yaml, line 1 and in \S+2.yaml, line 1: rename one of them`, err)
	_, _, err = readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"sides": "readSideId: a\n"}))
	require.ErrorContains(t, err, "host is not set")
	_, _, err = readSidesOf(t, "COS_READ_SIDE_CONFIG=some-path")
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.Regexp(t, `COS_READ_SIDE_CONFIG: \w+ some-path: `, err.Error())
	_, _, err = readSidesOf(t, "COS_READ_SIDE_CONFIG="+writeFiles(t, map[string]string{"a.yaml": "-> gone"}))
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorContains(t, err, "a.yaml: ")
}

func TestVariablesOfReadSidesThatAreNotValid(t *testing.T) {
	valid := []string{"COS_READ_SIDE_CONFIG__HOST__RS1=host1", "COS_READ_SIDE_CONFIG__PORT__RS1=1"}
	for variable, want := range map[string]string{
		"COS_READ_SIDE_CONFIG__HOST__=x":                 `COS_READ_SIDE_CONFIG__HOST__: the read side ID is "", but must be letters and digits`,
		"COS_READ_SIDE_CONFIG__HOST=x":                   `COS_READ_SIDE_CONFIG__HOST: the read side ID is ""`,
		"COS_READ_SIDE_CONFIG____RS1=x":                  `COS_READ_SIDE_CONFIG____RS1: unknown read side setting ""`,
		"COS_READ_SIDE_CONFIG__GRPC_SOME_SETTING__RS1=x": "the name must be COS_READ_SIDE_CONFIG__<SETTING>__<ID> with one of the settings AUTO_START, ENABLED,",
		"COS_READ_SIDE_CONFIG__PORT__RS2=2":              "COS_READ_SIDE_CONFIG__HOST__RS2 is not set: it must be a host name",
		"COS_READ_SIDE_CONFIG__HOST__RS2=host2":          "COS_READ_SIDE_CONFIG__PORT__RS2 is not set: it must be a number",
		"COS_READ_SIDE_CONFIG__AUTO_START__RS1=maybe":    `COS_READ_SIDE_CONFIG__AUTO_START__RS1 must be true or false, got "maybe"`,
		"COS_READ_SIDE_CONFIG__FAILURE_POLICY__RS1=x":    "COS_READ_SIDE_CONFIG__FAILURE_POLICY__RS1 must be stop, skip, replay_stop, replay_skip",
		"COS_NUM_SHARDS=0":                               "COS_NUM_SHARDS must be a number from 1 to 10000",
		"COS_READ_SIDE_BREAKER_ENABLED=maybe":            "COS_READ_SIDE_BREAKER_ENABLED must be true or false",
	} {
		t.Run(variable, func(t *testing.T) {
			_, _, err := readSidesOf(t, append(slices.Clone(valid), variable)...)
			require.ErrorContains(t, err, want)
		})
	}
}

// An alias in YAML stands for another part of the document, so a short file can stand for gigabytes.
func TestAliasesInAFileOfReadSides(t *testing.T) {
	var text strings.Builder
	text.WriteString(readSideFile("&id a") + "label: *id\nl0: &l0 x\n")
	for i := range 30 {
		_, _ = fmt.Fprintf(&text, "l%d: &l%[1]d [%s]\n", i+1, strings.Repeat(fmt.Sprintf("*l%d, ", i), 10))
	}
	dir := writeFiles(t, map[string]string{"a.yaml": text.String() + "<<: *l30\n", "b.yaml": "port: &port 7\nhost: *port\nreadSideId: b\n"})
	s, _, err := readSidesOf(t, "COS_READ_SIDE_CONFIG="+dir)
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b"}, idsOf(s))
	require.Equal(t, "7", s.sides[1].host)
}

func FuzzReadSideFile(f *testing.F) {
	f.Add([]byte(twoReadSides))
	f.Fuzz(func(_ *testing.T, data []byte) {
		new(readSidesSettings).readDocuments("a.yaml", data)
	})
}
