package program

import (
	"strings"

	"github.com/alecthomas/kong"
)

// suggestCommands tells the user what to type instead of name, which resembles no subcommand of parent. It prefers
// commands of that name one level down, such as "streams list" for "list". Otherwise, it lists parent's subcommands.
func suggestCommands(parent *kong.Node, name string) string {
	var all, below []string
	for _, command := range parent.Children {
		if command.Hidden {
			continue
		}
		all = append(all, command.Name)
		for _, child := range command.Children {
			if child.Name == name && !child.Hidden {
				below = append(below, command.Name+" "+child.Name)
			}
		}
	}

	if len(below) == 0 {
		return oneOf(all)
	}
	return oneOf(below)
}

func oneOf(names []string) string {
	if len(names) == 1 {
		return names[0]
	}
	return "one of: " + strings.Join(names, ", ")
}
