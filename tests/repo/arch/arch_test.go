package arch

import (
	"encoding/json"
	"errors"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	module = "github.com/goeventstore/eventstore"
	root   = "../../.." // the folder of the root module
)

// A row has a package and the packages of this repository that it may import. Paths are relative to the module. "."
// is the root package, "x/..." is x with all packages below it, and "..." is every package.
type row struct {
	pkg     string
	imports []string
	tests   []string // more packages that its tests may import
}

// table lists all packages, those without dependencies first. Add a row for each new package. A package that may
// import messages may also import messages/pb.
var table = []row{
	// packages that know nothing of the protocol
	{pkg: "internal/base/pause"},
	{pkg: "internal/base/throttle"},
	{pkg: "internal/base/linked"},
	{pkg: "internal/base/panics"},
	{pkg: "internal/base/parallel", imports: []string{"internal/base/panics"}},
	{pkg: "internal/base/gate"},
	{pkg: "internal/base/addrtext"},
	{pkg: "internal/base/localcert"},
	{pkg: "internal/client/appendqueue", imports: []string{"internal/base/linked"}},
	{pkg: "internal/base/sqlerr"},
	{pkg: "internal/base/redact", imports: []string{"internal/base/sqlerr"}},
	{pkg: "internal/base/sqltx", imports: []string{"internal/base/pause", "internal/base/sqlerr"}},
	{pkg: "internal/base/secure"},
	{pkg: "internal/base/newfile"},
	{pkg: "internal/protocol/gossipdoc"},
	{pkg: "internal/protocol/wire"},
	{pkg: "internal/protocol/dotnet"},
	{pkg: "internal/protocol/access", imports: []string{"internal/protocol/dotnet"}},
	{pkg: "internal/protocol/streammeta", imports: []string{"internal/protocol/access", "internal/protocol/dotnet"}},
	// protocol
	{pkg: "messages/pb"},
	{pkg: "messages", imports: []string{"messages/pb", "internal/protocol/wire"}},
	{pkg: "internal/protocol/index", imports: []string{"messages/pb"}},
	{pkg: "internal/protocol/rpc/rpcpb"},
	{pkg: "internal/protocol/rpc", imports: []string{"messages", "internal/protocol/wire", "internal/protocol/rpc/rpcpb"}},
	{pkg: "internal/protocol/servertext"},
	{pkg: "internal/protocol/tcpext", imports: []string{"messages", "internal/protocol/wire", "internal/protocol/rpc/rpcpb"}},
	{pkg: "cluster", imports: []string{"internal/protocol/gossipdoc", "internal/protocol/rpc", "internal/protocol/rpc/rpcpb"}},
	// connection
	{pkg: "conn", imports: []string{"internal/base/addrtext", "messages", "internal/base/secure"}},
	{
		pkg: "internal/client/bridge", imports: []string{"internal/protocol/tcpext", "internal/protocol/servertext", "messages", "conn", "internal/protocol/rpc", "internal/protocol/rpc/rpcpb", "internal/protocol/wire", "internal/base/secure", "internal/base/pause", "internal/protocol/index", "internal/protocol/streammeta"},
		tests: []string{".", "subscription", "listener", "persistent", "admin"},
	},
	// client
	{pkg: "internal/client/transport", imports: []string{
		"messages", "conn", "cluster", "internal/client/bridge", "internal/base/pause", "internal/client/appendqueue",
		"internal/base/secure", "internal/base/throttle", "internal/base/linked", "internal/protocol/tcpext", "internal/base/addrtext",
	}},
	{pkg: "internal/client/mark"},
	{pkg: "internal/client/paging", imports: []string{"messages", "conn", "internal/client/transport", "internal/base/pause", "internal/protocol/tcpext"}},
	{pkg: "internal/cli/gateway/foreign", imports: []string{
		"messages", "messages/pb", "internal/client/bridge", "internal/protocol/dotnet", "internal/protocol/index", "internal/protocol/rpc",
		"internal/protocol/servertext", "internal/protocol/streammeta", "internal/protocol/tcpext",
	}},
	{
		pkg: "internal/cli/gateway", imports: []string{
			"internal/cli/gateway/foreign", "messages", "conn", "cluster", "internal/client/bridge", "internal/client/target", "internal/protocol/wire",
			"internal/base/secure", "internal/base/pause", "internal/base/throttle", "internal/protocol/tcpext",
		},
		tests: []string{".", "internal/protocol/rpc", "internal/protocol/rpc/rpcpb"},
	},
	{pkg: "internal/client/target", imports: []string{"cluster", "internal/client/transport", "internal/base/secure", "internal/base/pause"}},
	{pkg: "internal/cli/program", imports: []string{"internal/base/secure", "internal/client/target"}},
	{
		pkg: ".", imports: []string{
			"internal/protocol/tcpext", "internal/protocol/servertext", "messages", "conn", "cluster", "internal/client/transport", "internal/client/target", "internal/base/pause", "internal/client/appendqueue", "internal/protocol/index", "internal/base/secure",
			"internal/client/paging", "internal/client/mark", "internal/protocol/access", "internal/protocol/streammeta", "internal/protocol/dotnet",
		},
	},
	// subscriptions and administration
	{pkg: "internal/app/ordering", imports: []string{"."}},
	{pkg: "internal/app/filters", imports: []string{".", "internal/protocol/index"}},
	{pkg: "internal/app/invoke", imports: []string{"."}},
	{pkg: "internal/app/causation", imports: []string{"."}},
	{pkg: "internal/app/eventcopy", imports: []string{".", "messages"}},
	{pkg: "internal/app/resubscribe", imports: []string{".", "internal/client/transport"}},
	{pkg: "internal/app/sharedpages", imports: []string{".", "internal/client/paging", "internal/app/ordering", "internal/base/pause"}},
	{pkg: "internal/app/shares", imports: []string{"internal/base/panics"}},
	{pkg: "internal/app/logtopic"},
	{pkg: "internal/app/bookkeeping", imports: []string{"."}},
	{pkg: "internal/app/history", imports: []string{".", "messages", "internal/app/bookkeeping", "internal/client/mark", "internal/app/ordering", "internal/protocol/servertext"}},
	{pkg: "subscription", imports: []string{
		".", "messages", "internal/client/transport", "internal/client/mark", "internal/app/history", "internal/base/pause", "internal/protocol/index",
		"internal/app/ordering", "internal/app/filters", "internal/app/eventcopy", "internal/app/resubscribe", "internal/app/sharedpages",
		"internal/base/throttle",
	}},
	{
		pkg: "persistent", imports: []string{
			".", "messages", "internal/client/transport", "internal/base/pause", "internal/protocol/index",
			"internal/app/groupconfig", "internal/app/bookkeeping", "internal/app/filters", "internal/app/invoke", "internal/app/causation",
			"internal/app/eventcopy", "internal/app/resubscribe", "internal/base/throttle", "internal/base/linked", "internal/protocol/tcpext",
			"internal/base/redact",
		},
		tests: []string{"listener", "admin", "cluster"}, // an example uses one handler for a listener and a worker
	},
	{pkg: "internal/app/groupconfig", imports: []string{".", "messages", "messages/pb", "internal/protocol/rpc/rpcpb", "internal/protocol/dotnet", "internal/protocol/tcpext"}},
	{pkg: "internal/app/checkpoints", imports: []string{".", "messages/pb", "internal/app/groupconfig", "internal/app/filters"}},
	{pkg: "internal/app/backlog", imports: []string{"."}},
	{pkg: "internal/app/seek", imports: []string{"."}},
	{
		pkg: "internal/cli/health", imports: []string{
			".", "admin", "internal/app/backlog", "internal/app/checkpoints", "internal/protocol/gossipdoc", "internal/app/groupconfig", "internal/protocol/index", "internal/base/pause",
			"listener",
		},
		tests: []string{"feed", "persistent"},
	},
	{pkg: "internal/cli/page", imports: []string{".", "admin", "internal/protocol/index", "internal/cli/health", "internal/app/groupconfig", "internal/app/seek", "internal/protocol/servertext"}, tests: []string{"persistent"}},
	{pkg: "admin", imports: []string{
		".", "persistent", "internal/client/target", "internal/protocol/gossipdoc", "internal/app/groupconfig", "internal/app/backlog",
		"internal/base/secure", "internal/protocol/rpc", "internal/protocol/wire", "internal/base/parallel", "internal/protocol/servertext",
	}},
	// listeners
	{pkg: "listener/internal/txcontext"},
	{pkg: "listener", imports: []string{
		".", "messages/pb", "subscription", "internal/app/bookkeeping", "internal/app/checkpoints", "internal/app/history",
		"internal/base/pause", "internal/protocol/index", "internal/app/ordering", "internal/app/filters", "internal/app/invoke",
		"internal/app/causation", "internal/app/resubscribe", "internal/base/throttle", "internal/app/logtopic", "internal/base/panics",
		"internal/app/shares", "internal/app/sharedpages", "internal/base/redact", "listener/internal/txcontext",
	}},
	{pkg: "listener/storetest", imports: []string{".", "listener", "eventstoretest"}, tests: []string{"internal/base/pause"}},
	{pkg: "listener/boltstore", imports: []string{".", "listener", "internal/app/checkpoints"}},
	{pkg: "listener/internal/table", imports: []string{
		".", "listener", "listener/internal/txcontext", "internal/base/pause", "internal/base/sqltx", "internal/base/sqlerr",
	}},
	{pkg: "listener/sqlstore", imports: []string{".", "listener", "listener/internal/table", "internal/base/sqltx"}},
	{pkg: "listener/pgxstore", imports: []string{
		".", "listener", "listener/internal/table", "internal/base/sqltx", "internal/base/sqlerr", "internal/base/parallel",
	}},
	// events as Go values
	{
		pkg: "typed", imports: []string{".", "listener", "internal/base/quickjson", "internal/base/erasure", "internal/base/jsonshape", "internal/app/causation"},
		tests: []string{"subscription", "persistent", "listener/boltstore"},
	},
	{pkg: "internal/base/erasure"},
	{pkg: "internal/app/engine", imports: []string{
		".", "typed", "internal/client/paging", "internal/app/history", "internal/base/pause", "internal/base/erasure",
		"internal/base/panics",
	}},
	{pkg: "internal/app/streamcopy/scope", imports: []string{".", "internal/protocol/access", "internal/app/groupconfig", "internal/protocol/streammeta"}},
	{pkg: "internal/app/streamcopy", imports: []string{
		".", "messages", "internal/protocol/access", "internal/app/engine", "internal/protocol/index", "internal/base/pause",
		"internal/app/streamcopy/scope", "internal/protocol/streammeta", "internal/client/transport", "internal/app/history",
		"internal/base/parallel",
	}},
	{
		pkg: "internal/move/transfer", tests: []string{"typed"},
		imports: []string{
			".", "admin", "messages", "persistent", "internal/app/groupconfig", "internal/base/pause", "internal/app/streamcopy",
			"internal/app/streamcopy/scope", "internal/protocol/streammeta", "internal/app/ordering", "internal/app/checkpoints",
		},
	},
	{
		pkg: "internal/move/verify", imports: []string{".", "internal/base/parallel", "internal/protocol/access", "internal/app/groupconfig", "internal/base/pause", "internal/app/streamcopy/scope", "internal/protocol/streammeta"},
		tests: []string{"admin", "persistent", "internal/app/streamcopy", "internal/move/transfer"},
	},
	{
		pkg:     "atomicstore",
		imports: []string{".", "typed", "internal/app/engine", "internal/app/bookkeeping", "internal/base/pause", "internal/base/jsonshape", "internal/base/erasure"},
	},
	{pkg: "internal/base/quickjson"},
	{pkg: "internal/base/jsonshape"},
	{
		pkg: "eventsrc", imports: []string{
			".", "subscription", "listener", "typed", "internal/app/bookkeeping", "internal/base/pause", "internal/base/quickjson", "internal/base/jsonshape",
			"internal/client/transport", "internal/app/engine", "internal/base/erasure", "internal/app/streamcopy/scope", "internal/app/streamcopy",
			"internal/app/history",
		},
		tests: []string{"eventsrc/storagetest", "atomicstore"},
	},
	{
		pkg: "feed", imports: []string{
			".", "listener", "typed", "eventsrc", "internal/base/pause", "internal/base/erasure", "internal/app/filters",
			"internal/app/invoke", "internal/app/ordering", "internal/base/throttle", "internal/app/checkpoints",
		},
		tests: []string{"atomicstore"},
	},
	{pkg: "eventsrc/eventsrctest", imports: []string{"eventsrc"}, tests: []string{"typed"}},
	{pkg: "eventsrc/storagetest", imports: []string{".", "eventsrc"}},
	{pkg: "eventsrc/internal/dbstorage", imports: []string{".", "eventsrc", "internal/base/quickjson"}},
	{
		pkg: "eventsrc/boltstorage", imports: []string{".", "eventsrc", "eventsrc/internal/dbstorage", "internal/app/engine", "internal/base/pause"},
		tests: []string{"eventsrc/storagetest", "typed"},
	},
	{pkg: "eventsrc/sqlstorage", imports: []string{".", "eventsrc", "eventsrc/internal/dbstorage", "listener/sqlstore", "internal/app/engine", "internal/base/pause", "internal/base/sqltx"}},
	{pkg: "typed/sqlkeys", imports: []string{".", "listener/sqlstore", "typed", "internal/base/sqltx", "internal/base/sqlerr"}},
	{pkg: "internal/testkit/incidents", imports: []string{".", "admin", "eventstoretest", "listener", "persistent", "server"}},
	{pkg: "internal/testkit/restore", imports: []string{".", "eventstoretest"}},
	// servers and tools for tests
	{
		pkg: "server", imports: []string{
			"internal/protocol/wire",
			"messages", "internal/base/gate", "internal/base/secure", "server/internal/core", "server/internal/users", "server/internal/groupservice",
			"server/internal/projections", "server/internal/tcp", "server/internal/httpapi", "server/internal/quorum", "server/internal/store",
			"server/internal/grpcapi", "server/internal/held",
		},
		tests: []string{".", "internal/protocol/access", "server/internal/groups", "internal/protocol/rpc", "internal/protocol/rpc/rpcpb"}, // the client connects to Server.AdminURL
	},
	{
		pkg: "server/internal/tcp", imports: []string{
			"internal/protocol/wire",
			"messages", "server/internal/core", "internal/protocol/access", "server/internal/users", "server/internal/groupservice",
			"server/internal/groups", "server/internal/store", "internal/protocol/dotnet", "internal/base/throttle",
		},
	},
	{
		pkg: "server/internal/grpcapi", imports: []string{
			"messages", "internal/protocol/rpc", "internal/protocol/rpc/rpcpb", "server/internal/core", "internal/protocol/access", "server/internal/users",
			"server/internal/groupservice", "server/internal/projections", "server/internal/groups", "server/internal/quorum",
			"server/internal/store", "internal/protocol/dotnet", "server/internal/held", "server/internal/indexes", "internal/protocol/wire",
		},
		tests: []string{".", "persistent", "admin", "subscription"}, // they see the same as a gRPC client
	},
	{pkg: "server/internal/held"},
	{pkg: "internal/cli/container", imports: []string{"server"}},
	{pkg: "server/internal/indexes", imports: []string{"server/internal/store"}},
	{
		pkg: "server/internal/httpapi", imports: []string{
			"server/internal/held", "messages", "server/internal/core", "internal/protocol/access", "server/internal/users",
			"server/internal/groupservice", "server/internal/projections", "server/internal/groups", "server/internal/quorum",
			"server/internal/store", "internal/protocol/dotnet", "internal/base/throttle",
		},
	},
	{
		pkg: "server/internal/users", imports: []string{
			"messages", "server/internal/core", "internal/protocol/access", "server/internal/store", "internal/protocol/dotnet",
		},
	},
	{
		pkg: "server/internal/groupservice", imports: []string{
			"messages", "server/internal/core", "internal/protocol/access", "server/internal/groups", "server/internal/store", "internal/protocol/dotnet",
		},
	},
	{
		pkg: "server/internal/projections", imports: []string{
			"messages", "server/internal/core", "server/internal/store", "internal/protocol/dotnet",
		},
	},
	{
		pkg: "server/internal/core", imports: []string{
			"internal/protocol/wire", "internal/protocol/tcpext",
			"internal/protocol/servertext", "internal/base/gate", "messages", "internal/protocol/access", "server/internal/groups", "server/internal/quorum", "server/internal/store", "internal/protocol/dotnet",
			"internal/protocol/streammeta", "server/internal/pattern",
		},
	},
	{pkg: "server/internal/pattern", imports: []string{"internal/protocol/dotnet"}},
	{pkg: "server/internal/groups", imports: []string{"server/internal/store", "internal/base/linked", "internal/protocol/wire"}},
	{pkg: "server/internal/quorum", imports: []string{"server/internal/store"}},
	{pkg: "server/internal/store"},
	{pkg: "internal/cli/devserver", imports: []string{"server", "internal/base/gate", "internal/base/localcert", "internal/client/target"}, tests: []string{".", "admin"}},
	{pkg: "eventstoretest", imports: []string{"server", "internal/cli/devserver", "internal/base/localcert", ".", "admin", "messages", "internal/testkit/memnet", "internal/base/secure", "internal/base/pause", "internal/client/target", "internal/testkit/testenv", "internal/testkit/overgrpc", "internal/client/bridge"}},
	{pkg: "internal/testkit/overgrpc", imports: []string{"server", "internal/client/bridge", "internal/client/target", "internal/testkit/memnet", "internal/testkit/testenv"}},
	{pkg: "internal/testkit/memnet"},
	{pkg: "internal/testkit/grpcproxy", imports: []string{"internal/testkit/memnet"}},
	{pkg: "internal/testkit/scripted", imports: []string{"messages", "internal/testkit/memnet"}},
	{pkg: "internal/testkit/faultnet"},
	{pkg: "internal/testkit/certs"},
	{pkg: "internal/testkit/kills"},
	{pkg: "internal/testkit/bank", imports: []string{".", "eventsrc", "typed"}},
	{pkg: "internal/testkit/locked"},
	{pkg: "internal/testkit/mistyped"},
	{pkg: "internal/testkit/shapes"},
	{pkg: "internal/testkit/testenv"},
	{pkg: "internal/testkit/npm", imports: []string{"internal/testkit/testenv"}},
	{pkg: "internal/testkit/realcluster", imports: []string{"cluster", "internal/testkit/testenv"}},
	{pkg: "internal/testkit/postgres", imports: []string{"internal/testkit/testenv"}},
	// test suites and programs
	{pkg: "tests/...", imports: []string{"..."}},
	{pkg: "cmd/eventstore", imports: []string{"..."}},
	{pkg: "examples/...", imports: []string{"..."}},
	// nested modules
	{pkg: "internal/tools/..."},
	{pkg: "bench", imports: []string{
		".", "messages", "subscription", "persistent", "listener", "listener/boltstore", "server", "bench/canned", "bench/contend",
		"internal/testkit/faultnet", "plugin/otel",
	}},
	{pkg: "bench/canned", imports: []string{"messages"}},
	{pkg: "bench/chart"},
	{pkg: "bench/contend"},
	{pkg: "bench/contend/orders", imports: []string{"bench/contend"}},
	{pkg: "bench/readmodel", imports: []string{
		".", "server", "listener", "listener/pgxstore", "listener/sqlstore", "bench/contend", "bench/contend/orders", "internal/testkit/postgres",
	}},
	{pkg: "bench/aggregates", imports: []string{
		".", "server", "eventsrc", "eventsrc/boltstorage", "eventsrc/dynamostorage", "eventsrc/sqlstorage", "listener/sqlstore", "typed", "bench/contend",
		"atomicstore", "internal/testkit/npm", "internal/testkit/postgres",
	}},
	// Must not depend on packages of this repository that have dependencies.
	{pkg: "bench/gesclient", imports: []string{"bench/contend"}},
	{pkg: "bench/gesclient/scenarios"},
	{pkg: "bench/official", imports: []string{"bench/contend"}},
	{pkg: "bench/official/readmodel", imports: []string{"bench/contend/orders"}},
	{pkg: "plugin/otel", imports: []string{".", "internal/app/bookkeeping", "listener", "persistent", "messages"}},
	{pkg: "eventsrc/dynamostorage", imports: []string{".", "eventsrc"}, tests: []string{"eventsrc/storagetest", "typed"}},
	{pkg: "eventsrc/redissnapshots", imports: []string{"eventsrc"}, tests: []string{"eventsrc/storagetest", "typed"}},
	{pkg: "atomicstore/atomicgrpc/atomicpb"},
	{pkg: "atomicstore/atomicgrpc", imports: []string{".", "typed", "atomicstore", "atomicstore/atomicgrpc/atomicpb"}},
	{pkg: "chief/chiefpb"},
	{pkg: "chief/internal/subscribepb", imports: []string{"chief/chiefpb"}},
	{pkg: "chief/internal/unary"},
	{pkg: "chief/internal/layout", imports: []string{"."}},
	{pkg: "chief/internal/compaction", imports: []string{
		".", "internal/app/bookkeeping", "internal/app/history", "internal/base/pause", "internal/protocol/streammeta",
		"chief/internal/layout", "internal/client/paging", "internal/base/throttle",
	}},
	{pkg: "chief/internal/cospb"}, // the generated code of an application, for tests
	{
		pkg: "chief", imports: []string{
			".", "subscription", "chief/chiefpb", "chief/internal/compaction", "chief/internal/subscribepb", "chief/internal/unary", "internal/app/engine",
			"internal/app/history",
		},
		tests: []string{"chief/internal/cospb", "atomicstore", "eventsrc", "typed"},
	},
	{
		pkg: "chief/chieftyped", imports: []string{"chief/chiefpb"},
		tests: []string{".", "chief", "chief/chieftest", "chief/readside", "chief/internal/cospb", "chief/examples/..."},
	},
	{
		pkg: "chief/chieftest", imports: []string{".", "chief", "chief/chiefpb", "eventstoretest"},
		tests: []string{"chief/chieftyped", "chief/internal/cospb", "chief/examples/..."},
	},
	{
		pkg: "chief/readside", imports: []string{
			".", "listener", "subscription", "internal/app/bookkeeping", "internal/app/history", "chief", "chief/chiefpb",
			"chief/internal/layout", "chief/internal/unary", "internal/app/invoke", "internal/app/sharedpages", "internal/app/ordering",
			"internal/base/throttle", "internal/base/pause", "internal/app/logtopic", "internal/app/checkpoints", "internal/app/shares",
			"internal/base/redact",
		},
		tests: []string{"chief/chieftyped", "chief/examples/...", "chief/internal/cospb"},
	},
	{pkg: "chief/deploy"},
	{pkg: "chief/cmd/chief", imports: []string{"..."}},
	{pkg: "chief/examples/...", imports: []string{"..."}},
	{
		pkg:   "chief/internal/chaos",
		tests: []string{".", "chief", "chief/chiefpb", "chief/chieftyped", "chief/readside", "chief/internal/cospb"},
	},
	{pkg: "chief/internal/bench", tests: []string{".", "chief", "chief/chiefpb", "chief/chieftyped", "chief/readside"}},
	{pkg: "docs/examples", imports: []string{"..."}}, // the code of the manual
}

// reserved lists modules that only some packages and their tests may import.
var reserved = map[string][]string{
	"github.com/alecthomas/kong/...":        {"cmd/eventstore", "chief/cmd/chief", "internal/cli/program"},
	"github.com/dlclark/regexp2/...":        {"server/internal/pattern"},
	"github.com/jdextraze/go-gesclient/...": {"bench/gesclient", "bench/gesclient/scenarios"},
	"golang.org/x/term":                     {"cmd/eventstore"},
}

// forTests has the packages that all tests may import. The frames of eventstoretest have commands of package messages.
var forTests = []string{"server", "eventstoretest", "messages", "messages/pb", "listener/storetest", "internal/testkit/..."}

// rootLinks lists the modules that the root package may depend on, apart from the standard library.
var rootLinks = []string{
	"google.golang.org/protobuf/...",
	"github.com/google/uuid",
	"github.com/cenkalti/backoff/v4",
}

func TestImportsGoDownTheTable(t *testing.T) {
	var pkgs []listed
	for _, dir := range moduleDirs(t) {
		pkgs = append(pkgs, list(t, dir, "./...")...)
	}
	require.NotEmpty(t, pkgs)
	for _, problem := range slices.Concat(check(table, pkgs), checkLayers(pkgs)) {
		t.Error(problem)
	}
}

func TestRootPackageHasFewDependencies(t *testing.T) {
	for _, problem := range checkLinks(list(t, root, "-deps", module)) {
		t.Error(problem)
	}
}

func TestProgramsDoNotLinkTheTestKit(t *testing.T) {
	for dir, program := range map[string]string{".": "cmd/eventstore", "chief": "chief/cmd/chief"} {
		var linked []string
		for _, p := range list(t, filepath.Join(root, dir), "-deps", module+"/"+program) {
			name, _ := ours(p.ImportPath)
			linked = append(linked, name)
			require.False(t, match("internal/testkit/...", name), "%s links %s", program, name)
		}
		require.Contains(t, linked, "conn", "go list did not follow the imports of %s", program)
	}
}

func TestTableIsConsistent(t *testing.T) {
	seen := map[string]bool{"...": true}
	for _, r := range table {
		require.False(t, seen[r.pkg], "%s has two rows", r.pkg)
		seen[r.pkg] = true
	}
	for _, r := range table {
		for _, name := range slices.Concat(r.imports, r.tests) {
			require.True(t, seen[name], "the row of %s allows %s, which has no row", r.pkg, name)
		}
	}
}

func TestCheck(t *testing.T) {
	const (
		client = module
		conn   = module + "/conn"
		pb     = module + "/messages/pb"
		etest  = module + "/eventstoretest"
		server = module + "/server"
		kong   = "github.com/alecthomas/kong"
	)
	for _, c := range []struct {
		name string
		pkg  listed
		want []string
	}{
		{name: "allowed", pkg: listed{ImportPath: client, Imports: []string{"net", conn, "go.uber.org/goleak"}}},
		{name: "messages allows messages/pb", pkg: listed{ImportPath: conn, Imports: []string{pb}}},
		{
			name: "import of a higher package",
			pkg:  listed{ImportPath: conn, Imports: []string{client}},
			want: []string{"conn may not import ."},
		},
		{
			name: "import that its row does not have",
			pkg:  listed{ImportPath: module + "/listener", Imports: []string{conn}},
			want: []string{"listener may not import conn"},
		},
		{
			name: "messages/pb may import nothing",
			pkg:  listed{ImportPath: pb, Imports: []string{module + "/messages"}},
			want: []string{"messages/pb may not import messages"},
		},
		{
			name: "unknown package",
			pkg:  listed{ImportPath: module + "/util", Imports: []string{"fmt"}},
			want: []string{"util is not in the table"},
		},
		{
			name: "folder below a package is another package",
			pkg:  listed{ImportPath: module + "/conn/pool"},
			want: []string{"conn/pool is not in the table"},
		},
		{
			name: "import of an unknown package",
			pkg:  listed{ImportPath: conn, Imports: []string{module + "/util"}},
			want: []string{"conn may not import util"},
		},
		{name: "test may import the server", pkg: listed{ImportPath: conn, TestImports: []string{server}}},
		{name: "external test may import its package", pkg: listed{ImportPath: conn, XTestImports: []string{conn}}},
		{
			name: "code may not import the server",
			pkg:  listed{ImportPath: conn, Imports: []string{server}},
			want: []string{"conn may not import server"},
		},
		{
			name: "test of a package may not import a higher one",
			pkg:  listed{ImportPath: conn, XTestImports: []string{module + "/listener"}},
			want: []string{"tests of conn may not import listener"},
		},
		{name: "test may import eventstoretest", pkg: listed{ImportPath: module + "/listener", XTestImports: []string{etest}}},
		{name: "row for all packages in a folder", pkg: listed{ImportPath: module + "/internal/tools/lint"}},
		{name: "row that allows everything", pkg: listed{ImportPath: module + "/examples/bank", Imports: []string{etest, conn}}},
		{name: "reserved module in its package", pkg: listed{ImportPath: module + "/cmd/eventstore", Imports: []string{kong}}},
		{
			name: "reserved module in another package",
			pkg:  listed{ImportPath: server, Imports: []string{kong}, TestImports: []string{kong + "/x"}},
			want: []string{"server may not import " + kong, "server may not import " + kong + "/x"},
		},
		{name: "other module whose path begins in the same way", pkg: listed{ImportPath: conn, Imports: []string{module + "x/y"}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.Equal(t, c.want, check(table, []listed{c.pkg}))
		})
	}
}

func TestCheckSeesFilesOfOtherPlatforms(t *testing.T) {
	dir := t.TempDir()
	src := "//go:build never\n\npackage conn\n\nimport _ \"" + module + "/listener\"\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "never.go"), []byte(src), 0o600))
	got := check(table, []listed{{ImportPath: module + "/conn", Dir: dir, IgnoredGoFiles: []string{"never.go"}}})
	require.Equal(t, []string{"conn may not import listener"}, got)
}

func TestCheckLinks(t *testing.T) {
	got := checkLinks([]listed{
		{ImportPath: "net", Standard: true},
		{ImportPath: module + "/conn"},
		{ImportPath: "google.golang.org/protobuf/proto"},
		{ImportPath: "github.com/google/uuid"},
		{ImportPath: "github.com/cenkalti/backoff/v4"},
		{ImportPath: "github.com/cenkalti/backoff/v5"},
		{ImportPath: "github.com/stretchr/testify/require"},
	})
	require.Equal(t, []string{
		"the root package links github.com/cenkalti/backoff/v5",
		"the root package links github.com/stretchr/testify/require",
	}, got)
}

// listed is the output of go list for a package.
type listed struct {
	ImportPath, Dir                    string
	Standard                           bool
	Imports, TestImports, XTestImports []string
	IgnoredGoFiles                     []string // excluded by build constraints on this platform
}

// check returns a description of each import that breaks the rules.
func check(rows []row, pkgs []listed) []string {
	var problems []string
	for _, p := range pkgs {
		name, _ := ours(p.ImportPath)
		r, ok := find(rows, name)
		if !ok {
			problems = append(problems, name+" is not in the table")
			continue
		}
		ignored, ignoredTests, err := importsOfIgnored(p)
		if err != nil {
			problems = append(problems, err.Error())
		}
		for _, imp := range forbidden(name, slices.Concat(p.Imports, ignored), r.allowed()) {
			problems = append(problems, name+" may not import "+imp)
		}
		tests := slices.Concat(p.TestImports, p.XTestImports, ignoredTests)
		for _, imp := range forbidden(name, tests, r.allowedInTests()) {
			problems = append(problems, "tests of "+name+" may not import "+imp)
		}
		for _, imp := range slices.Concat(p.Imports, ignored, tests) {
			for foreign, users := range reserved {
				if match(foreign, imp) && !matchAny(users, name) {
					problems = append(problems, name+" may not import "+imp)
				}
			}
		}
	}
	return problems
}

// checkLinks returns a description of each dependency that the root package must not have.
func checkLinks(deps []listed) []string {
	var problems []string
	for _, d := range deps {
		if _, own := ours(d.ImportPath); own || d.Standard || matchAny(rootLinks, d.ImportPath) {
			continue
		}
		problems = append(problems, "the root package links "+d.ImportPath)
	}
	return problems
}

// forbidden returns the imports that belong to this repository and are not allowed, without duplicates.
func forbidden(pkg string, imports, allowed []string) []string {
	var bad []string
	for _, path := range imports {
		imp, own := ours(path)
		if own && imp != pkg && !matchAny(allowed, imp) && !slices.Contains(bad, imp) {
			bad = append(bad, imp)
		}
	}
	return bad
}

func (r row) allowed() []string {
	if slices.Contains(r.imports, "messages") {
		return append([]string{"messages/pb"}, r.imports...)
	}
	return r.imports
}

func (r row) allowedInTests() []string {
	return slices.Concat(r.allowed(), r.tests, forTests)
}

func find(rows []row, name string) (row, bool) {
	i := slices.IndexFunc(rows, func(r row) bool { return match(r.pkg, name) })
	if i < 0 {
		return row{}, false
	}
	return rows[i], true
}

// ours returns the path relative to the module, and whether the package belongs to this repository. Nested modules
// count too.
func ours(path string) (string, bool) {
	if path == module {
		return ".", true
	}
	return strings.CutPrefix(path, module+"/")
}

func matchAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return match(p, name) })
}

func match(pattern, name string) bool {
	if pattern == "..." {
		return true
	}
	if dir, ok := strings.CutSuffix(pattern, "/..."); ok {
		return name == dir || strings.HasPrefix(name, dir+"/")
	}
	return name == pattern
}

// importsOfIgnored returns the imports of the files that go list excludes on this platform.
func importsOfIgnored(p listed) (imports, testImports []string, err error) {
	for _, name := range p.IgnoredGoFiles {
		f, perr := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ImportsOnly)
		if perr != nil {
			err = errors.Join(err, perr)
			continue
		}
		for _, spec := range f.Imports {
			path, perr := strconv.Unquote(spec.Path.Value)
			switch {
			case perr != nil:
				err = errors.Join(err, perr)
			case strings.HasSuffix(name, "_test.go"):
				testImports = append(testImports, path)
			default:
				imports = append(imports, path)
			}
		}
	}
	return imports, testImports, err
}

// moduleDirs returns the folder of each go.mod. It also makes the cached result of the test correct: go test does not
// know which files go list reads, but it notices that this function opens every folder.
func moduleDirs(t *testing.T) []string {
	t.Helper()
	var dirs []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && skipped(d.Name()):
			return fs.SkipDir
		case d.Name() == "go.mod":
			dirs = append(dirs, filepath.Dir(path))
		}
		return nil
	})
	require.NoError(t, err)
	return dirs
}

// skipped reports whether ./... skips the folder.
func skipped(name string) bool {
	return name == "testdata" || name == "node_modules" || strings.HasPrefix(name, ".") || strings.HasPrefix(name, "_")
}

// list runs go list in the folder of a module. It only reads source files. With -e it also lists packages that are
// missing or broken, because the compiler reports these. It downloads nothing for nested modules.
func list(t *testing.T, dir string, args ...string) []listed {
	t.Helper()
	args = append([]string{"list", "-e", "-json=ImportPath,Dir,Standard,Imports,TestImports,XTestImports,IgnoredGoFiles"}, args...)
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOWORK=off", "GOPROXY=off", "GOFLAGS=")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "go list in %s: %s", dir, &stderr)

	var pkgs []listed
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		err := dec.Decode(&p)
		if errors.Is(err, io.EOF) {
			return pkgs
		}
		require.NoError(t, err, "go list in %s", dir)
		pkgs = append(pkgs, p)
	}
}
