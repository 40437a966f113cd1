package clients

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	officialModule = "github.com/kurrent-io/KurrentDB-Client-Go"
	ourModule      = "github.com/goeventstore/eventstore"
)

func goList(t *testing.T, args ...string) []string {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	list.Stderr = t.Output()
	out, err := list.Output()
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// loadPackages returns the types of packages by their names.
func loadPackages(t *testing.T, paths ...string) map[string]*types.Package {
	t.Helper()
	files := map[string]string{}
	for _, line := range goList(t, append([]string{"-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...) {
		pkg, file, _ := strings.Cut(line, " ")
		files[pkg] = file
	}
	from := importer.ForCompiler(token.NewFileSet(), "gc", func(pkg string) (io.ReadCloser, error) { return os.Open(files[pkg]) })
	loaded := map[string]*types.Package{}
	for _, p := range paths {
		pkg, err := from.Import(p)
		require.NoError(t, err)
		loaded[pkg.Name()] = pkg
	}
	return loaded
}

// exists reports whether a name such as Client.Append or admin.Admin.Group is exported.
func exists(packages map[string]*types.Package, name string) bool {
	parts, pkg := strings.Split(name, "."), packages["eventstore"]
	if !token.IsExported(parts[0]) {
		pkg, parts = packages[parts[0]], parts[1:]
	}
	if pkg == nil {
		return false
	}
	object := pkg.Scope().Lookup(parts[0])
	for _, member := range parts[1:] {
		if object != nil {
			object, _, _ = types.LookupFieldOrMethod(object.Type(), true, nil, member)
		}
	}
	return object != nil && object.Exported()
}

var (
	codeSpan = regexp.MustCompile("`([^`]+)`")
	goName   = regexp.MustCompile(`^(\.|[a-z]+\.)?[A-Z]\w*(\.[A-Z]\w*)*`) // other code, such as a key or nil, is not checked
)

// namesIn returns the names at the start of the code spans in a cell. A name that begins with a dot is a member of the
// type before it in the cell.
func namesIn(cell string) (names []string) {
	owner := ""
	for _, span := range codeSpan.FindAllStringSubmatch(cell, -1) {
		switch name := goName.FindString(span[1]); {
		case name == "":
		case name[0] == '.':
			names = append(names, owner+name)
		default:
			names, owner = append(names, name), name
			if i := strings.LastIndex(name, "."); i >= 0 && strings.ToLower(name[:i]) != name[:i] {
				owner = name[:i]
			}
		}
	}
	return names
}

// Each table has names of the official client on the left, and names of this library on the right.
func TestTheNamesInTheTablesExist(t *testing.T) {
	packages := loadPackages(t, officialModule+"/kurrentdb", ourModule, ourModule+"/admin", ourModule+"/persistent",
		ourModule+"/subscription", "context")
	for page, heading := range map[string]string{
		"../../../docs/appendix/client-mappings.md": "\n## Official Go client\n",
		"../../../docs/how-to/migrate.md":           "Rename the fields\n",
		"without-counterpart.md":                    "in this table.\n",
	} {
		_, section, _ := strings.Cut(read(t, page), heading)
		section, _, _ = strings.Cut(section, "\n## ")
		section, _, _ = strings.Cut(section, "Check the defaults\n")
		require.Contains(t, section, "\n| `", page)
		for row := range strings.Lines(section) {
			if !strings.HasPrefix(row, "|") {
				continue
			}
			cells := strings.Split(row, "|")
			for _, name := range namesIn(cells[1]) {
				assert.True(t, exists(packages, "kurrentdb."+name), "%s: the official client has no %s", page, name)
			}
			for _, name := range namesIn(cells[2]) {
				assert.True(t, exists(packages, name), "%s: this library has no %s", page, name)
			}
		}
	}
}
