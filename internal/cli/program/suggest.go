package program

import (
	"strings"

	"github.com/alecthomas/kong"
)

// suggestCommands returns what to type after parent instead of an unknown name that resembles no command. These are the
// commands with that name one level further down, such as "streams list" for "list", or else all commands of parent.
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
