package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// TestScripts runs each file in testdata/script over TCP and over gRPC, in this process and in an empty directory.
//
// A line is a pipeline of the commands in scriptCommands. It must succeed, unless it begins with "exit N". Words in
// single quotes stay as they are, and other words have $NAME replaced. The line "-- NAME --" begins a file, and ends
// the commands. A line that begins with [tcp] or [grpc] runs only over that protocol. The fast lane uses gRPC only
// for scripts with such a line.
//
// Each script begins with "server A" and "env GOEVENTSTORE_URL=$A GOEVENTSTORE_PASSWORD=changeit".
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/script/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, protocol := range []string{"tcp", "grpc"} {
			if protocol == "grpc" && testenv.ByLane(!bytes.Contains(text, []byte("[grpc]")), false) {
				continue
			}
			t.Run(strings.TrimSuffix(filepath.Base(file), ".txt")+"/"+protocol, func(t *testing.T) {
				newScript(t, protocol).run(string(text))
			})
		}
	}
}

// script is the state of a running script.
type script struct {
	*testing.T
	protocol string
	servers  map[string]*server.Server
	where    string // the line that runs, for failures
	terminal bool   // the streams of this line are terminals

	code           int // of the last program
	stdout, stderr string
}

// scriptCommands has the commands of scripts. in is the output of the command before it in the pipeline. A file of
// tests can add commands in its function init.
var scriptCommands = map[string]func(s *script, in string, args []string){
	"eventstore": (*script).eventstore,
	// echo LINE...: print each argument on a line.
	"echo": func(s *script, _ string, args []string) { s.stdout = strings.Join(args, "\n") + "\n" },
	// cat FILE: print a file.
	"cat": func(s *script, _ string, args []string) {
		b, err := os.ReadFile(args[0])
		require.NoError(s, err, s.where)
		s.stdout = string(b)
	},
	// save FILE: write the input to a file.
	"save": func(s *script, in string, args []string) {
		require.NoError(s, os.WriteFile(args[0], []byte(in), 0o600))
	},
	// env NAME=VALUE...: set variables.
	"env": func(s *script, _ string, args []string) {
		for _, arg := range args {
			name, value, _ := strings.Cut(arg, "=")
			s.Setenv(name, value)
		}
	},
	// unset NAME: remove a variable.
	"unset": func(s *script, _ string, args []string) { unsetenv(s.T, args[0]) },
	// server NAME [projections] [disk] [DIALECT]: start a server. $NAME is its target without the password, and
	// $NAME_HTTP its HTTP address.
	"server": func(s *script, _ string, args []string) {
		config := server.Config{Projections: slices.Contains(args, "projections")}
		if slices.Contains(args, "disk") {
			config.DB = s.TempDir()
		}
		if dialect, err := server.ParseDialect(args[len(args)-1]); err == nil {
			dialect.TLS = false
			config.Dialect = dialect
		}
		s.start(args[0], config)
	},
	// stdout REGEXP..., stderr REGEXP...: the last program has printed a match of each. With ! before it, of none.
	"stdout": func(s *script, _ string, args []string) { s.match(s.stdout, args) },
	"stderr": func(s *script, _ string, args []string) { s.match(s.stderr, args) },
	// lines N: the last program has printed N lines.
	"lines": func(s *script, _ string, args []string) {
		require.Equal(s, args[0], strconv.Itoa(strings.Count(s.stdout, "\n")), "%s\n%s", s.where, s.stdout)
	},
	// same FILE: the input is the text of a file.
	"same": func(s *script, in string, args []string) {
		b, err := os.ReadFile(args[0])
		require.NoError(s, err, s.where)
		require.Equal(s, string(b), in, s.where)
	},
	// capture NAME REGEXP: set a variable to the first group of a match in the output.
	"capture": func(s *script, _ string, args []string) {
		found := regexp.MustCompile(args[1]).FindStringSubmatch(s.stdout)
		require.NotNil(s, found, "%s\n%s", s.where, s.stdout)
		s.Setenv(args[0], found[1])
	},
}

func newScript(t *testing.T, protocol string) *script {
	t.Helper()
	s := &script{T: t, protocol: protocol, servers: map[string]*server.Server{}}
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	s.start("A", server.Config{})
	t.Setenv(urlVariable, os.Getenv("A"))
	t.Setenv(passwordVariable, "changeit")
	return s
}

func (s *script) start(name string, config server.Config) {
	started, err := server.Start(config)
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, started.Close()) })
	s.servers[name] = started
	url := strings.Replace(started.URL(), "://", "://admin@", 1)
	if s.protocol == "grpc" {
		url = strings.Replace(started.HTTPURL(), "http://", "kurrentdb://admin@", 1) + "?tls=false"
	}
	s.Setenv(name, url)
	s.Setenv(name+"_HTTP", started.HTTPURL())
}

var (
	scriptFile = regexp.MustCompile(`(?m)^-- (.+) --\n`)
	scriptWord = regexp.MustCompile(`'[^']*'|\S+`)
)

func (s *script) run(text string) {
	text = strings.ReplaceAll(text, "\r\n", "\n")
	parts := scriptFile.Split(text, -1)
	for i, name := range scriptFile.FindAllStringSubmatch(text, -1) {
		require.NoError(s, os.WriteFile(name[1], []byte(parts[i+1]), 0o600))
	}
	for i, line := range strings.Split(parts[0], "\n") {
		s.where = "line " + strconv.Itoa(i+1) + ": " + line
		line = strings.TrimPrefix(line, "["+s.protocol+"] ")
		if line != "" && line[0] != '#' && !strings.HasPrefix(line, "[tcp] ") && !strings.HasPrefix(line, "[grpc] ") {
			s.line(scriptWord.FindAllString(line, -1))
		}
	}
}

// line runs a pipeline. After "exit N", the word "terminal" makes the streams terminals.
func (s *script) line(words []string) {
	want := "0"
	if words[0] == "exit" {
		want, words = words[1], words[2:]
	}
	if s.terminal = words[0] == "terminal"; s.terminal {
		words = words[1:]
	}
	in := ""
	var args []string
	s.code = 0
	for _, word := range append(words, "|") {
		switch {
		case word == "|":
			require.Zero(s, s.code, "%s\n%s", s.where, s.stderr)
			require.Contains(s, scriptCommands, args[0], s.where)
			scriptCommands[args[0]](s, in, args[1:])
			in, args = s.stdout, nil
		case word[0] == '\'':
			args = append(args, word[1:len(word)-1])
		default:
			args = append(args, os.ExpandEnv(word))
		}
	}
	require.Equal(s, want, strconv.Itoa(s.code), "exit code of %s\n%s", s.where, s.stderr)
}

func (s *script) eventstore(in string, args []string) {
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	var stdout, stderr bytes.Buffer
	s.code = run(ctx, args, stdio{strings.NewReader(in), &stdout, &stderr, s.terminal, s.terminal, s.terminal})
	s.stdout, s.stderr = stdout.String(), stderr.String()
	require.NoError(s, ctx.Err(), s.where)
}

func (s *script) match(text string, patterns []string) {
	check := require.Regexp
	for _, pattern := range patterns {
		if pattern == "!" {
			check = require.NotRegexp
			continue
		}
		check(s, "(?m)"+pattern, text, s.where)
	}
}
