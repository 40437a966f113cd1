package arch

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

type layer struct {
	name     string
	packages []string
}

// layers lists all packages from the bottom up. A package that matches several layers is in the highest one.
var layers = []layer{
	{"base", []string{"internal/base/..."}},
	{"protocol", []string{"internal/protocol/...", "messages/..."}},
	{"client", []string{"internal/client/...", "conn", "cluster"}},
	{"root", []string{"."}},
	{"app", []string{
		"internal/app/...", "subscription", "persistent", "admin", "listener/...", "typed/...", "eventsrc/...", "atomicstore/...",
		"feed", "chief/...", "plugin/...",
	}},
	{"server", []string{"server/..."}}, // it may import only base and protocol, so that it shares no bug with the client
	{"move", []string{"internal/move/..."}},
	{"cli", []string{"internal/cli/...", "cmd/...", "chief/cmd/..."}},
	{"tests", []string{
		"eventstoretest", "listener/storetest", "chief/chieftest", "chief/examples/...", "internal/testkit/...", "internal/tools/...",
		"tests/...", "bench/...", "examples/...", "docs/...",
	}},
}

// layerOf returns the index of the layer of a package.
func layerOf(pkg string) (index int, found bool) {
	for i, l := range slices.Backward(layers) {
		if matchAny(l.packages, pkg) {
			return i, true
		}
	}
	return 0, false
}

// checkLayers returns a description of each import from a layer that a package may not use, whatever its row allows.
func checkLayers(pkgs []listed) (problems []string) {
	for _, p := range pkgs {
		name, _ := ours(p.ImportPath)
		own, found := layerOf(name)
		if !found {
			problems = append(problems, name+" is in no layer")
			continue
		}
		for _, path := range p.Imports {
			imp, isOurs := ours(path)
			other, _ := layerOf(imp)
			serverUsesClient := layers[own].name == "server" && !slices.Contains([]string{"base", "protocol", "server"}, layers[other].name)
			if isOurs && (other > own || serverUsesClient) {
				problems = append(problems, name+" imports "+imp+" from the layer "+layers[other].name)
			}
		}
	}
	return problems
}

func TestCheckLayers(t *testing.T) {
	imports := func(pkg, imp string) listed {
		return listed{ImportPath: module + "/" + pkg, Imports: []string{"fmt", module + "/" + imp}}
	}
	require.Equal(t, []string{
		"eventsrc imports internal/move/transfer from the layer move",
		"listener imports server from the layer server",
		"server imports conn from the layer client",
		"util is in no layer",
	}, checkLayers([]listed{
		imports("eventsrc", "internal/move/transfer"),
		imports("listener", "server"),
		imports("listener/storetest", "eventstoretest"),
		imports("server", "conn"),
		imports("server", "messages"),
		imports("util", "conn"),
	}))
}

func TestEventsrcLinksNothingForGroups(t *testing.T) {
	var linked []string
	for _, p := range list(t, root, "-deps", module+"/eventsrc") {
		name, _ := ours(p.ImportPath)
		linked = append(linked, name)
	}
	require.Contains(t, linked, "internal/app/streamcopy")
	require.NotContains(t, linked, "admin")
	require.NotContains(t, linked, "persistent")
}
