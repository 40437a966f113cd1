package target

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var code = regexp.MustCompile("`([^`]+)`")

// tables reads docs/reference/settings.md and docs/appendix/client-mappings.md: the rows of each table, by heading.
func tables(t *testing.T) map[string][][]string {
	t.Helper()
	settings, err := os.ReadFile("../../../docs/reference/settings.md")
	require.NoError(t, err)
	mappings, err := os.ReadFile("../../../docs/appendix/client-mappings.md")
	require.NoError(t, err)
	found := make(map[string][][]string)
	heading := ""
	for line := range strings.Lines(string(settings) + string(mappings)) {
		line = strings.TrimSpace(line)
		switch {
		case strings.HasPrefix(line, "#"):
			heading = strings.TrimLeft(line, "# ")
		case strings.HasPrefix(line, "|---"):
			found[heading] = nil // what came before is the table's head
		case strings.HasPrefix(line, "|"):
			found[heading] = append(found[heading], strings.Split(strings.Trim(line, "| "), " | "))
		}
	}
	return found
}

// The documentation lists all keys of a target, and only these.
func TestTheTableOfKeysIsComplete(t *testing.T) {
	source, err := os.ReadFile("../../../options.go")
	require.NoError(t, err)
	documented := make(map[string]bool)
	for _, row := range tables(t)["Settings"] {
		name := strings.Trim(row[0], "`")
		require.NotNil(t, keyNamed(name), name)
		documented[name] = true
		for _, option := range code.FindAllStringSubmatch(row[2], -1) {
			require.Contains(t, string(source), "func "+option[1]+"(")
		}
	}
	require.ElementsMatch(t, keyNames(), slices.Collect(maps.Keys(documented)))
}

func TestTheTableOfConnectionStringsIsComplete(t *testing.T) {
	documented := make(map[string]bool)
	for _, row := range tables(t)[".NET connection strings"] {
		name := strings.Trim(row[0], "`")
		k := netKeyNamed(name)
		require.NotNil(t, k, name)
		documented[name] = true
		if k.key != "" {
			require.Contains(t, row[1], "`"+k.key+"`", name)
		}
		if k.note != "" {
			require.Regexp(t, "^(No effect: |Only )", row[1], name)
		}
	}
	require.ElementsMatch(t, netKeyNames(), slices.Collect(maps.Keys(documented)))
}

// Each setting of Extreme has a valid target, an existing option, or a reason why there is none.
func TestSettingsOfExtremeAreDocumented(t *testing.T) {
	var source []byte
	for _, name := range []string{"options.go", "call_options.go"} {
		text, err := os.ReadFile("../../../" + name)
		require.NoError(t, err)
		source = append(source, text...)
	}
	var settings []string
	for _, row := range tables(t)["Extreme settings"] {
		settings = append(settings, row[0])
		found := 0
		for _, span := range code.FindAllStringSubmatch(row[1], -1) {
			switch text := span[1]; {
			case strings.Contains(text, "://"):
				_, err := Parse(text)
				require.NoError(t, err, text)
				found++
			case strings.HasPrefix(text, "With"), text == "As":
				require.Contains(t, string(source), "func "+text+"(")
				found++
			}
		}
		require.True(t, found > 0 || strings.HasPrefix(row[1], "None: "), row)
	}
	for _, setting := range []string{
		"db_type: :node", "db_type: :cluster`", "db_type: :cluster_dns", "host", "port", "username", "password", "reconnect_delay",
		"max_attempts", "connection_name", "nodes", "gossip_timeout", "mode: :write", "mode: :read", "read_only", "otp_app", "transport", "transport_opts",
	} {
		require.Contains(t, strings.Join(settings, " "), setting)
	}
}

func TestDocumentedTargetsAreValid(t *testing.T) {
	rows := tables(t)["Schemes"]
	require.NotEmpty(t, rows)
	for _, row := range rows {
		target, err := Parse(strings.Trim(row[0], "`"))
		require.NoError(t, err)
		require.Equal(t, strings.Replace(strings.Trim(row[0], "`"), ":password@", ":xxxxx@", 1), target.String())
	}
}

// The targets in the text of docs/reference/settings.md are valid, and the settings for a failover exist.
func TestGuideToClustersIsValid(t *testing.T) {
	b, err := os.ReadFile("../../../docs/reference/settings.md")
	require.NoError(t, err)
	source, err := os.ReadFile("../../../options.go")
	require.NoError(t, err)
	targets, settings := 0, 0
	prose := regexp.MustCompile("(?s)```.*?```").ReplaceAllString(string(b), "")
	for _, span := range code.FindAllStringSubmatch(prose, -1) {
		text := span[1]
		switch {
		case strings.Contains(text, "://") && !strings.HasSuffix(text, "://"):
			_, err := Parse(text)
			require.NoError(t, err, text)
			targets++
		case strings.HasPrefix(text, "With"):
			require.Contains(t, string(source), "func "+text+"(")
			settings++
		}
	}
	require.Greater(t, targets, 5)
	require.Greater(t, settings, 2)
	rows := 0
	_, table, _ := strings.Cut(prose, "| Setting | Effect on a failover |")
	table, _, _ = strings.Cut(table, "\n\n")
	for line := range strings.Lines(table) {
		if !strings.HasPrefix(line, "| `") {
			continue
		}
		rows++
		for _, name := range code.FindAllStringSubmatch(strings.Split(line, "|")[1], -1) {
			require.True(t, keyNamed(name[1]) != nil || strings.HasPrefix(name[1], "With"), name[1])
		}
	}
	require.Equal(t, 4, rows)
}

func TestTheNearestName(t *testing.T) {
	require.NotEmpty(t, nearest(strings.Repeat("x", 10_000), keyNames()))
	require.Equal(t, "name", nearest("nam", keyNames()))
	require.Equal(t, "timeout", nearest("time_out", keyNames()))
	require.Equal(t, "HeartbeatTimeout", nearest("HeartbeatTimout", netKeyNames()))
}
