package clients

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	officialModule = "github.com/kurrent-io/KurrentDB-Client-Go"
	ourModule      = "github.com/goeventstore/eventstore"
	namesHeading   = "\n## Official Go client\n"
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

// exportedNames returns the names of a package, with fields and methods as Type.Member.
func exportedNames(pkg *types.Package) (names []string) {
	for _, name := range pkg.Scope().Names() {
		object := pkg.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		names = append(names, name)
		if _, isType := object.(*types.TypeName); !isType {
			continue
		}
		add := func(member types.Object) {
			if member.Exported() {
				names = append(names, name+"."+member.Name())
			}
		}
		if s, isStruct := object.Type().Underlying().(*types.Struct); isStruct {
			for field := range s.Fields() {
				add(field)
			}
		}
		receiver := object.Type()
		if !types.IsInterface(receiver) {
			receiver = types.NewPointer(receiver)
		}
		for method := range types.NewMethodSet(receiver).Methods() {
			add(method.Obj())
		}
	}
	return names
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
	goName   = regexp.MustCompile(`^(\*|\.|[a-z]+\.)?[A-Z]\w*(\.[A-Z]\w*)*`) // other code, such as a key or nil, is not checked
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

func TestThePageMapsEachNameOfTheOfficialClient(t *testing.T) {
	page, err := os.ReadFile("../../../docs/maintainers/client-mappings.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), namesHeading)
	require.True(t, found)
	section, _, _ = strings.Cut(section, "\n## ")
	require.Contains(t, section, "`kurrentdb` "+strings.TrimPrefix(goList(t, "-m", "-f", "{{.Version}}", officialModule)[0], "v"))

	packages := loadPackages(t, officialModule+"/kurrentdb", ourModule, ourModule+"/admin", ourModule+"/cluster",
		ourModule+"/persistent", ourModule+"/subscription", "context", "crypto/tls", "encoding/json", "errors", "log/slog", "net")
	official := exportedNames(packages["kurrentdb"])
	require.Contains(t, official, "ProjectionStatus.Epoch")
	require.Contains(t, official, "Client.AppendRecords")

	mapped := map[string]bool{}
	for row := range strings.Lines(section) {
		cells := strings.Split(row, "|")
		if !strings.HasPrefix(row, "| `") {
			continue
		}
		require.Len(t, cells, 4, row)
		for _, pattern := range namesIn(cells[1]) {
			matches := 0
			for _, name := range official {
				if is, _ := path.Match(pattern, name); is {
					owner, _, _ := strings.Cut(name, ".")
					mapped[name], matches = true, matches+1
					mapped[owner] = mapped[owner] || pattern[0] != '*'
				}
			}
			assert.Positive(t, matches, "the official client has no %s", pattern)
		}
		ours := namesIn(cells[2])
		assert.True(t, len(ours) > 0 || strings.HasPrefix(cells[2], " None: "), "a row needs a counterpart or a reason: %s", row)
		for _, name := range ours {
			assert.True(t, exists(packages, name), "%s does not exist: %s", name, row)
		}
	}
	for _, name := range official {
		assert.True(t, mapped[name], "docs/maintainers/client-mappings.md does not map %s", name)
	}
}

func TestTheTableOfFieldsNamesExistingFields(t *testing.T) {
	page, err := os.ReadFile("../../../docs/how-to/migrate.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "Rename the fields\n")
	require.True(t, found)
	section, _, _ = strings.Cut(section, "\n#")
	require.Contains(t, section, "\n| `")

	packages := loadPackages(t, officialModule+"/kurrentdb", ourModule)
	for row := range strings.Lines(section) {
		if !strings.HasPrefix(row, "| `") {
			continue
		}
		cells := strings.Split(row, "|")
		official, ours := namesIn(cells[1]), namesIn(cells[2])
		require.Len(t, official, 1, row)
		require.Len(t, ours, 1, row)
		assert.True(t, exists(packages, "kurrentdb."+official[0]), row)
		assert.True(t, exists(packages, ours[0]), row)
	}
}
