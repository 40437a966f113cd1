package main

import (
	"io"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// completion is the command completion.
type completion struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish."`
}

// Help is called by kong. It is the text below the summary.
func (*completion) Help() string {
	return `Add one of these lines to the file that your shell reads at its start:

  eval "$(eventstore completion bash)"
  eval "$(eventstore completion zsh)"    # after compinit
  eventstore completion fish | source

Or store the script where the shell looks for it:

  bash   ~/.local/share/bash-completion/completions/eventstore
  zsh    _eventstore, in a folder of $fpath
  fish   ~/.config/fish/completions/eventstore.fish`
}

// completeCommand is the first argument when a shell asks for completions. The words of the line follow it.
const completeCommand = "__complete"

// completionScripts has the script for each shell. Without completions, the shells offer files.
var completionScripts = map[string]string{
	"bash": `_eventstore() { COMPREPLY=($("$1" __complete "${COMP_WORDS[@]:1:COMP_CWORD-1}" "$2" 2>/dev/null)); }
complete -o default -F _eventstore eventstore
`,
	// As a file in $fpath, the script is itself the function _eventstore, and runs at the first Tab.
	"zsh": `#compdef eventstore
_eventstore() {
  local -a found=(${(f)"$(${words[1]} __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
  if (( $#found )); then compadd -a found; else compset -P '--[^=]#='; _files; fi
}
if [[ $funcstack[1] == _eventstore ]]; then _eventstore "$@"; else compdef _eventstore eventstore; fi
`,
	"fish": `function __eventstore
  set -l word (commandline -ct)
  set -l found (eventstore __complete (commandline -opc)[2..] "$word" 2>/dev/null)
  if set -q found[1]; printf '%s\n' $found; else; __fish_complete_path "$word"; end
end
complete -c eventstore -f -a '(__eventstore)'
`,
}

// Run prints the script.
func (c *completion) Run(std streams) error {
	_, err := io.WriteString(std.out, completionScripts[c.Shell])
	return err
}

// complete returns what the last word can become. It does not connect to a server.
func complete(node *kong.Node, words []string) (found []string) {
	last := words[len(words)-1]
	if name, value, joined := strings.Cut(last, "="); joined && strings.HasPrefix(name, "--") { // in zsh and fish
		for _, word := range complete(node, slices.Concat(words[:len(words)-1], []string{name, value})) {
			found = append(found, name+"="+word)
		}
		return found
	}
	var flag *kong.Flag // waits for its value
	for _, word := range words[:len(words)-1] {
		if flag != nil {
			if word != "=" { // bash splits --flag=value
				flag = nil
			}
			continue
		}
		if i := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return n.Name == word }); i >= 0 {
			node = node.Children[i]
		}
		for _, f := range node.Flags {
			if (word == "--"+f.Name || word == "-"+string(f.Short)) && !f.IsBool() {
				flag = f
			}
		}
	}
	switch {
	case flag != nil && flag.PlaceHolder == "TARGET":
		found = contextNames()
	case flag != nil:
		found = flag.EnumSlice()
	case strings.HasPrefix(last, "-"):
		for _, f := range slices.Concat(node.AllFlags(true)...) {
			found = append(found, "--"+f.Name)
		}
	case len(node.Positional) > 0:
		found = node.Positional[0].EnumSlice()
	default:
		for _, child := range node.Children {
			if !child.Hidden {
				found = append(found, child.Name)
			}
		}
	}
	return slices.DeleteFunc(found, func(word string) bool { return word == "" || !strings.HasPrefix(word, last) })
}

// contextNames returns the names of the contexts, or none after an error.
func contextNames() (names []string) {
	folder, err := contextFolder()
	if err != nil {
		return nil
	}
	files, _ := os.ReadDir(folder)
	for _, f := range files {
		if name, found := strings.CutSuffix(f.Name(), ".json"); found && contextName.MatchString(name) {
			names = append(names, name)
		}
	}
	return names
}
