package main

import (
	"slices"

	"github.com/alecthomas/kong"
)

// help is the command help. It never runs, because translateHelp replaces it with --help.
type help struct {
	Command []string `arg:"" optional:"" help:"Command to show help for, such as read or streams delete."`
}

// translateHelp returns the arguments that kong gets for help, --version, no argument, and a group of commands without one
// of them. The last is an incomplete command line.
func translateHelp(node *kong.Node, args []string) (translated []string, incomplete bool) {
	switch {
	case len(args) == 0:
		return []string{"--help"}, false
	case args[0] == "--version":
		return slices.Concat([]string{"version"}, args[1:]), false
	}
	for i, arg := range args {
		if arg == "help" {
			return slices.Concat(args[:i], args[i+1:], []string{"--help"}), false
		}
		child := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return n.Name == arg })
		if child < 0 || node.Children[child].Leaf() {
			return args, false
		}
		node = node.Children[child]
	}
	return slices.Concat(args, []string{"--help"}), true
}
