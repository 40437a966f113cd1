//go:build unix && !upgrade

package upgrade

import (
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

// edit replaces a text in the application and in its test, as a search and replace in an editor does.
type edit struct{ from, to string }

var (
	otherEvolve   = edit{"a.Cents -= e.Cents", "a.Cents -= e.Cents + 1"}
	otherUpcaster = edit{"math.Round(old.Dollars * 100)", "math.Round(old.Dollars) * 100"}
	otherHandler  = edit{"-value.Cents)", "-value.Cents-1)"}
	firstVersion  = edit{"Snapshots: eventsrc", "Version: 1, Snapshots: eventsrc"}
	secondVersion = edit{"Snapshots: eventsrc", "Version: 2, Snapshots: eventsrc"}
	newName       = edit{"balances-v1", "balances-v2"}
	newTables     = edit{"balances_v1", "balances_v2"}
	newField      = edit{"type Withdrawn struct{ Cents int64 }", "type Withdrawn struct{ Cents, Teller int64 }"}
	newIndex      = edit{"NOT NULL);", "NOT NULL); CREATE INDEX IF NOT EXISTS by_cents ON balances_v1 (cents);"}
	noTest        = edit{"func TestUpgrade(", "func TestAnother("}
	skippedTest   = edit{`root := os.Getenv("UPGRADE_DIR")`, `t.Skip(); root := os.Getenv("UPGRADE_DIR")`}
)

const (
	wrongRows     = "differ from a rebuild"
	wrongSnapshot = "increase Version"
	wrongCategory = "has changed"
	noOldRun      = "the old release has not run this test"
)

// The cases follow the table of docs/how-to/change-an-application.md, "Which edit needs which step".
func TestTheUpgradeFailsForAnEditWithoutItsStep(t *testing.T) {
	database := postgres.Run(t)
	deployed := newModule(t).compile()
	for name, tt := range map[string]struct {
		edits   []edit
		failure string // empty if the test passes
	}{
		"a new field and an index":      {[]edit{newField, newIndex}, ""},
		"Evolve":                        {[]edit{otherEvolve}, ""},
		"an upcaster without a rebuild": {[]edit{otherUpcaster}, wrongRows},
		"a handler":                     {[]edit{otherHandler}, wrongRows},
		"a wider Where":                 {[]edit{{`Category("account")`, `Category("account").Or("card")`}}, "Config.Where may select more events"},
		"a wider Pick":                  {[]edit{{`!= "house"`, `!= ""`}}, wrongRows},
		"a new name on the old tables":  {[]edit{newName}, wrongRows},
		"new tables under the old name": {[]edit{newTables}, "no rows to compare"},
		"the category of a view":        {[]edit{{`"account", Events`, `"wallet", Events`}}, wrongCategory},
		"the category in all files":     {[]edit{{`"account`, `"wallet`}}, "no rows to compare"},
		"the category without a view":   {[]edit{{`"card`, `"voucher`}}, wrongCategory},
		"a case that the sample lacks":  {[]edit{{"a.Cents -= e.Cents", "a.Cents -= min(e.Cents, a.Cents)"}}, ""},
		"edits with their steps": {
			[]edit{otherEvolve, otherUpcaster, otherHandler, newName, newTables}, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			next := newModule(t, tt.edits...).compile()
			data := environment{dir: t.TempDir(), database: database.URL("postgres")}
			data.run(t, deployed, "old").require(t, "")
			data.run(t, next, "new").require(t, tt.failure)
		})
	}
}

func TestTheUpgradeFailsWithoutTheDataOfTheOldRun(t *testing.T) {
	database := postgres.Run(t)
	program := newModule(t).compile()
	newData := func(t *testing.T) environment {
		t.Helper()
		return environment{dir: t.TempDir(), database: database.URL("postgres")}
	}

	t.Run("without the script", func(t *testing.T) {
		environment{database: database.URL("postgres")}.run(t, program, "").require(t, "run this test with upgrade.sh")
	})
	t.Run("without an old run", func(t *testing.T) {
		newData(t).run(t, program, "new").require(t, noOldRun)
	})
	t.Run("in a repeat", func(t *testing.T) {
		data := newData(t)
		data.run(t, program, "old").require(t, "")
		data.run(t, program, "new").require(t, "")
		data.run(t, program, "new").require(t, noOldRun)
	})
	t.Run("with another database", func(t *testing.T) {
		data := newData(t)
		data.run(t, program, "old").require(t, "")
		data.database = database.URL(createDatabase(t, database))
		data.run(t, program, "new").require(t, "lacks the checkpoints of the old release")
	})
	t.Run("without the events", func(t *testing.T) {
		data := newData(t)
		data.run(t, program, "old").require(t, "")
		require.NoError(t, os.RemoveAll(filepath.Join(data.dir, "bank", "events")))
		data.run(t, program, "new").require(t, "no rows to compare")
	})
	t.Run("with a query that selects nothing", func(t *testing.T) {
		blind := newModule(t, edit{`FROM balances_v1 b"`, `FROM balances_v1 b WHERE false"`}).compile()
		newData(t).run(t, blind, "old").require(t, "no rows to compare")
	})
}

func TestTheScript(t *testing.T) {
	database := postgres.Run(t)
	script, err := filepath.Abs("upgrade.sh")
	require.NoError(t, err)

	for name, tt := range map[string]struct {
		deployed, next []edit
		commit         string
		failure        string
	}{
		"a harmless edit":             {nil, []edit{newField}, "HEAD", ""},
		"a harmful edit":              {[]edit{firstVersion}, []edit{firstVersion, otherEvolve}, "HEAD", wrongSnapshot},
		"the same with its step":      {[]edit{firstVersion}, []edit{secondVersion, otherEvolve}, "HEAD", ""},
		"no edit":                     {nil, nil, "HEAD", "nothing to compare"},
		"a missing commit":            {nil, []edit{newField}, "v1", "lacks the commit v1"},
		"an empty commit":             {nil, []edit{newField}, "", "lacks the commit"},
		"no test in the old release":  {[]edit{noTest}, nil, "HEAD", "did not run in the deployed commit"},
		"a skip in the newer release": {nil, []edit{skippedTest}, "HEAD", "did not run in the working tree"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newModule(t, tt.deployed...)
			m.commit()
			m.write(tt.next...)

			cmd := m.command("sh", script, tt.commit)
			cmd.Env = append(cmd.Env, "TEST_DATABASE_URL="+database.URL("postgres"))
			outcomeOf(cmd).require(t, tt.failure)
		})
	}
}

func createDatabase(t *testing.T, server *postgres.Server) (name string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), server.URL("postgres"))
	require.NoError(t, err)

	name = "other_" + strings.ToLower(rand.Text())
	_, err = conn.Exec(t.Context(), "CREATE DATABASE "+name)
	require.NoError(t, err)
	require.NoError(t, conn.Close(t.Context()))
	return name
}

// module is a copy of the example in a module of its own, as a user has it. It is in a subdirectory of its repository.
type module struct {
	t   *testing.T
	dir string
}

func newModule(t *testing.T, edits ...edit) module {
	t.Helper()
	m := module{t: t, dir: filepath.Join(t.TempDir(), "bank")}
	require.NoError(t, os.Mkdir(m.dir, 0o700))
	root, err := filepath.Abs("../../../..")
	require.NoError(t, err)

	m.copyFiles([]string{"../../go.mod", "../../go.sum"}, []edit{
		{"module github.com/goeventstore/eventstore/tests/external", "module example.com/bank"},
		{"=> ../..", "=> " + root},
	})
	m.write(edits...)
	return m
}

// write replaces the code of the module with an edited copy of the example.
func (m module) write(edits ...edit) {
	m.copyFiles([]string{"bank.go", "upgrade_test.go"}, edits)
}

func (m module) copyFiles(files []string, edits []edit) {
	var originals strings.Builder
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(m.t, err)
		originals.Write(content)

		text := string(content)
		for _, e := range edits {
			text = strings.ReplaceAll(text, e.from, e.to)
		}
		require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, filepath.Base(file)), []byte(text), 0o600))
	}

	for _, e := range edits {
		require.Contains(m.t, originals.String(), e.from, "the edit changes nothing")
	}
}

func (m module) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(m.t.Context(), program, args...)
	cmd.Dir = m.dir
	cmd.Env = append(cmd.Environ(), "GOWORK=off", "GIT_CONFIG_GLOBAL="+os.DevNull)
	return cmd
}

// compile returns the program that runs the tests of the module.
func (m module) compile() string {
	program := filepath.Join(m.dir, "bank.test")
	outcomeOf(m.command("go", "test", "-c", "-tags=upgrade", "-vet=off", "-ldflags=-s -w", "-o", program)).require(m.t, "")
	return program
}

func (m module) commit() {
	for _, args := range [][]string{
		{"init", ".."},
		{"add", "."},
		{"-c", "user.name=Ann", "-c", "user.email=ann@example.com", "commit", "--message=Release the bank"},
	} {
		outcomeOf(m.command("git", args...)).require(m.t, "")
	}
}

// environment says where both runs keep their data.
type environment struct{ dir, database string }

func (e environment) run(t *testing.T, program, release string) outcome {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program)
	cmd.Env = append(os.Environ(), "UPGRADE_DIR="+e.dir, "UPGRADE_RELEASE="+release, "TEST_DATABASE_URL="+e.database)
	return outcomeOf(cmd)
}

// outcome is how a command has ended.
type outcome struct {
	output string
	err    error
}

func outcomeOf(cmd *exec.Cmd) outcome {
	output, err := cmd.CombinedOutput()
	return outcome{string(output), err}
}

// require expects a failure with this text, or success if the text is empty.
func (o outcome) require(t *testing.T, failure string) {
	t.Helper()
	if failure == "" {
		require.NoError(t, o.err, o.output)
		return
	}

	require.Error(t, o.err, o.output)
	require.Contains(t, o.output, failure)
}
