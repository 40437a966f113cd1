package main

import (
	"slices"

	"github.com/alecthomas/kong"
)

// help declares the help command so that kong lists it. It never runs, because translateHelp rewrites it to --help.
type help struct {
	Command []string `arg:"" optional:"" help:"Command to show help for, such as read or streams delete."`
}

// translateHelp rewrites requests for help or the version into a form that kong understands. "help" and an empty
// command line become --help, and --version becomes the version command.
//
// A command that lacks its subcommand, such as "eventstore groups", also gets --help, and is reported as incomplete.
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
