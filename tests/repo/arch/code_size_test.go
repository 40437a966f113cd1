package arch

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Each # becomes a number. The fields and methods have one too, because Go shares the code for types of the same shape.
const (
	domainSource = `
type Event# interface{ event#() }

type Paid# struct{ Cents# int64 }

func (Paid#) event#() {}

type Account# struct{ Payments# int64 }

var events# = typed.NewRegistry[Event#](typed.JSON[Paid#]("paid"))

func evolve#(a Account#, _ typed.Event[Event#]) Account# { return Account#{a.Payments# + 1} }
`
	viewSource = `
var Accounts# = eventsrc.NewView(eventsrc.NewStream(nil, "account", events#), eventsrc.ViewConfig[Event#, Account#]{Evolve: evolve#})
`
	storeSource = `
var Accounts#, _ = atomicstore.New(nil, atomicstore.Config[Event#]{Events: events#})
`
	foldedSource = `
var Accounts#, _ = atomicstore.NewFolded(nil, atomicstore.FoldedConfig[Event#, Account#]{
	Config: atomicstore.Config[Event#]{Events: events#}, Fold: evolve#,
})
`
)

// The size of a package's archive stands for the time of its compilation, and does not depend on the load of the machine. See
// docs/maintainers/aggregates.md, "Fronts and cores".
func TestAnAggregateAddsLittleCode(t *testing.T) {
	testenv.FullLaneOnly(t)
	for name, test := range map[string]struct {
		library, source string
		// The limits are in MB.
		createFurther, importFurther, importFirst float64
	}{
		"view":         {"eventsrc", viewSource, 1.2, 0.6, 1},
		"store":        {"atomicstore", storeSource, 0.8, 0.4, 1},
		"folded store": {"atomicstore", foldedSource, 0.8, 0.4, 1},
	} {
		t.Run(name, func(t *testing.T) {
			creator1, importer1 := archiveSizes(t, test.library, test.source, 1)
			creator2, importer2 := archiveSizes(t, test.library, test.source, 2)
			t.Logf("creating: %.2f MB, then %.2f more; importing: %.2f MB, then %.2f more", creator1, creator2-creator1, importer1, importer2-importer1)
			assert.LessOrEqual(t, creator2-creator1, test.createFurther, "creating a further one")
			assert.LessOrEqual(t, importer2-importer1, test.importFurther, "importing a further one")
			assert.LessOrEqual(t, importer1, test.importFirst, "importing the first")
		})
	}
}

// archiveSizes compiles a package that creates aggregates, and one that only refers to them.
func archiveSizes(t *testing.T, library, source string, aggregates int) (creator, importer float64) {
	t.Helper()
	const module = "github.com/goeventstore/eventstore"
	repository, err := filepath.Abs("../../..")
	require.NoError(t, err)
	sums, err := os.ReadFile(filepath.Join(repository, "go.sum"))
	require.NoError(t, err)
	files := map[string]string{
		"go.mod":    fmt.Sprintf("module app\ngo 1.27.0\nrequire %s v0.0.0\nreplace %[1]s => %q\n", module, repository),
		"go.sum":    string(sums),
		"domain.go": fmt.Sprintf("package app\nimport %q\nimport %q\n", module+"/typed", module+"/"+library),
		"web/a.go":  "package web\nimport \"app\"\n",
	}
	for i := range aggregates {
		files["domain.go"] += strings.ReplaceAll(domainSource+source, "#", strconv.Itoa(i))
		files["web/a.go"] += fmt.Sprintf("func IsSet%d() bool { return app.Accounts%[1]d != nil }\n", i)
	}
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "web"), 0o755))
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	var sizes []float64
	for _, p := range list(t, dir, "-e=false", "-mod=mod", "-export", ".", "./web") {
		archive, err := os.Stat(p.Export)
		require.NoError(t, err)
		sizes = append(sizes, float64(archive.Size())/1e6)
	}
	return sizes[0], sizes[1]
}
