package cluster

import (
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func members(t *testing.T, file string) []Member {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", file))
	require.NoError(t, err)
	m, _, err := parse(b)
	require.NoError(t, err)
	return m
}

// The expected ranking for each preference. States in brackets have the same rank. Unknown states come last. The old
// and the new names of a state have the same rank.
func TestTheOrderOfTheStates(t *testing.T) {
	old := strings.NewReplacer("PreLeader", "PreMaster", "ResigningLeader", "ResigningLeader", "ReadOnlyLeaderless", "ReadOnlyLeaderless",
		"DiscoverLeader", "DiscoverLeader", "Leader", "Master", "Follower", "Slave")
	for preference, table := range map[Preference]string{
		Leader: "Leader PreLeader Follower Clone CatchingUp PreReplica [Unknown DiscoverLeader] Initializing ReadOnlyReplica " +
			"[PreReadOnlyReplica ReadOnlyLeaderless ResigningLeader] [Dreaming Waiting]",
		Follower: "Follower Leader ReadOnlyReplica PreLeader Clone CatchingUp PreReplica [Unknown DiscoverLeader] Initializing " +
			"[PreReadOnlyReplica ReadOnlyLeaderless ResigningLeader] [Dreaming Waiting]",
		ReadOnlyReplica: "ReadOnlyReplica Follower Leader PreLeader Clone CatchingUp PreReplica [Unknown DiscoverLeader] Initializing " +
			"[PreReadOnlyReplica ReadOnlyLeaderless ResigningLeader] [Dreaming Waiting]",
		Random: "[Leader Follower ReadOnlyReplica] PreLeader Clone CatchingUp PreReplica [Unknown DiscoverLeader] Initializing " +
			"[PreReadOnlyReplica ReadOnlyLeaderless ResigningLeader] [Dreaming Waiting]",
	} {
		for _, spelled := range []string{table, old.Replace(table)} {
			rank, equals := 1, false
			for state := range strings.FieldsSeq(spelled) {
				equals = equals || strings.HasPrefix(state, "[")
				require.Equal(t, rank, preference.rank(strings.Trim(state, "[]")), "%v: %s", preference, state)
				if equals = equals && !strings.HasSuffix(state, "]"); !equals {
					rank++
				}
			}
		}
	}
	// The ranks as numbers.
	for rank, state := range []string{"Master", "PreMaster", "Slave", "Clone", "CatchingUp", "PreReplica", "Unknown", "Initializing", "ReadOnlyReplica", "ResigningLeader", "?"} {
		require.Equal(t, rank+1, Leader.rank(state))
	}
}

// picker returns a Gossip whose seed does not exist.
func picker(t *testing.T, cfg Config) *Gossip {
	t.Helper()
	cfg.Seeds = []string{"nobody:1"}
	return gossip(t, cfg)
}

// picked returns all addresses that are picked in 100 attempts.
func picked(t *testing.T, cfg Config, members []Member) string {
	t.Helper()
	got := map[string]bool{}
	g := picker(t, cfg)
	for range 100 {
		got[g.chooseMember(members, cfg.Preference, nil).addr] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(got)), " ")
}

// choices.tsv has the expected choice for each recorded document.
func TestEveryRecordedDocument(t *testing.T) {
	table, err := os.ReadFile(filepath.Join("testdata", "choices.tsv"))
	require.NoError(t, err)
	files, err := filepath.Glob(filepath.Join("testdata", "*-*", "*.json"))
	require.NoError(t, err)
	require.Len(t, files, 153)
	left := make(map[string]bool)
	for _, file := range files {
		left[filepath.ToSlash(file)] = true
	}
	for line := range strings.Lines(string(table)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		row := strings.Split(strings.TrimSpace(line), "\t")
		m := members(t, row[0])
		delete(left, "testdata/"+row[0])
		for preference, column := range map[Preference]int{Leader: 1, Follower: 2, ReadOnlyReplica: 2, Random: 3} {
			addrs := func(port string) string {
				var all []string
				for node := range strings.SplitSeq(row[column], "") {
					all = append(all, "127.0.0.1:41"+node+port)
				}
				return strings.Join(all, " ")
			}
			require.Equal(t, addrs("13"), picked(t, Config{Preference: preference}, m), "%s, %v", row[0], preference)
			secure := ""
			if strings.Contains(row[0], "secure-") {
				secure = addrs("15")
			}
			require.Equal(t, secure, picked(t, Config{Preference: preference, Secure: true}, m), "%s, %v, with TLS", row[0], preference)
		}
	}
	require.Empty(t, left, "documents that are missing in choices.tsv")
}

// Documents that were written by hand, and the errors when no member is suitable.
func TestPick(t *testing.T) {
	tests := []struct {
		file       string
		preference Preference
		secure     bool
		want       string
		says       []string // parts of the error
	}{
		{file: "cluster-4.1.4/steady-n2-01.json", secure: true, says: []string{`127.0.0.1:41313 ("Master") offers no TLS over TCP, only plain TCP at 127.0.0.1:41313`, `("Slave")`}},
		{file: "cluster-4.1.4/lone-node.json", secure: true, says: []string{`127.0.0.1:41822 ("Manager") is dead`, `127.0.0.1:41722 ("Manager") is dead`, `127.0.0.1:41613 ("Unknown") offers no TLS`}},
		{file: "leader-20.json", secure: true, want: "node2.example:1113"},
		{file: "leader-20.json", secure: true, preference: Follower, want: "node1.example:1113"},
		{file: "leader-20.json", secure: true, preference: ReadOnlyReplica, want: "node3.example:1113"},
		{file: "leader-20.json", secure: true, preference: Random, want: "node1.example:1113 node2.example:1113 node3.example:1113"},
		{file: "leader-20.json", says: []string{`node2.example:1113 ("Leader") offers no plain TCP, only TLS at node2.example:1113`}},
		{file: "odd.json", want: "10.0.0.1:1113"},
		{file: "odd.json", secure: true, says: []string{"offers no TCP", `[::1]:1113 ("") is dead`, "without an address"}},
	}
	for _, tt := range tests {
		m := members(t, tt.file)
		require.Equal(t, tt.want, picked(t, Config{Preference: tt.preference, Secure: tt.secure}, m), tt.file)
		c := picker(t, Config{Secure: tt.secure}).chooseMember(m, tt.preference, nil)
		if tt.says == nil {
			continue
		}
		err := error(&NoNodeError{Members: m, why: c.why})
		require.ErrorIs(t, err, ErrNoNode)
		for _, says := range tt.says {
			require.ErrorContains(t, err, says)
		}
		require.Len(t, c.why, len(m))
	}
}

func TestNodesThatServeNoClientsAreNotPicked(t *testing.T) {
	var all []Member
	for _, state := range []string{"Manager", "ShuttingDown", "Shutdown"} {
		all = append(all, Member{State: state, Alive: true, TCP: "a:1", Secure: "a:2"})
	}
	c := picker(t, Config{}).chooseMember(all, Random, nil)
	require.Empty(t, c.addr)
	require.ErrorContains(t, &NoNodeError{why: c.why}, `a:1 ("Manager") serves no clients; a:1 ("Shutdown") serves no clients; a:1 ("ShuttingDown") serves no clients`)
}

func TestPreferencesAreParsedAsPrinted(t *testing.T) {
	for p := Leader; p <= Random; p++ {
		got, err := ParsePreference(strings.ToUpper(p.String()))
		require.NoError(t, err)
		require.Equal(t, p, got)
	}
	for name, want := range map[string]Preference{"Master": Leader, "Slave": Follower} {
		got, err := ParsePreference(name)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	_, err := ParsePreference("king")
	require.ErrorContains(t, err, `"king": want leader`)
	require.Equal(t, "Preference(9)", Preference(9).String())
}

// FuzzParse checks that every document gives an error or members. If no member can be picked, there is a reason for
// each.
func FuzzParse(f *testing.F) {
	files, err := filepath.Glob("testdata/*.json")
	require.NoError(f, err)
	recorded, err := filepath.Glob("testdata/*/*.json")
	require.NoError(f, err)
	require.NotEmpty(f, recorded)
	for _, file := range append(files, recorded...) {
		b, err := os.ReadFile(file)
		require.NoError(f, err)
		f.Add(b)
	}
	f.Add([]byte(`{"members":[null,{"state":1}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, _, err := parse(b)
		if err != nil {
			return
		}
		require.NotEmpty(t, m)
		require.LessOrEqual(t, len(m), maxMembers)
		for p := Leader; p <= Random; p++ {
			for _, secure := range []bool{false, true} {
				g, err := NewGossip(Config{Seeds: []string{"nobody:1"}, Secure: secure})
				require.NoError(t, err)
				c := g.chooseMember(m, p, nil)
				if c.addr == "" {
					require.Len(t, c.why, len(m), "one reason for each member")
					continue
				}
				_, _, err = net.SplitHostPort(c.addr)
				require.NoError(t, err)
				require.Less(t, len(c.why), len(m))
				require.GreaterOrEqual(t, c.rank, preferredRank)
			}
		}
	})
}
