package program

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// Completion is the command completion.
type Completion struct {
	Program string `kong:"-"` // its name, which must be set before kong.New
	Shell   string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish."`
}

// Help is called by kong. It is the text below the summary.
func (c *Completion) Help() string {
	return c.named(`Add one of these lines to the file that your shell reads at its start:

  eval "$(PROGRAM completion bash)"
  eval "$(PROGRAM completion zsh)"    # after compinit
  PROGRAM completion fish | source

Or store the script where the shell looks for it:

  bash   ~/.local/share/bash-completion/completions/PROGRAM
  zsh    _PROGRAM, in a folder of $fpath
  fish   ~/.config/fish/completions/PROGRAM.fish`)
}

func (c *Completion) named(text string) string { return strings.ReplaceAll(text, "PROGRAM", c.Program) }

// completeCommand is the first argument when a shell asks for completions. The words of the line follow it.
const completeCommand = "__complete"

// completionScripts has the script for each shell. Without completions, the shells offer files.
var completionScripts = map[string]string{
	"bash": `_PROGRAM() { COMPREPLY=($("$1" __complete "${COMP_WORDS[@]:1:COMP_CWORD-1}" "$2" 2>/dev/null)); }
complete -o default -F _PROGRAM PROGRAM
`,
	// As a file in $fpath, the script is itself the function _PROGRAM, and runs at the first Tab.
	"zsh": `#compdef PROGRAM
_PROGRAM() {
  local -a found=(${(f)"$(${words[1]} __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
  if (( $#found )); then compadd -a found; else compset -P '--[^=]#='; _files; fi
}
if [[ $funcstack[1] == _PROGRAM ]]; then _PROGRAM "$@"; else compdef _PROGRAM PROGRAM; fi
`,
	"fish": `function __PROGRAM
  set -l word (commandline -ct)
  set -l found (PROGRAM __complete (commandline -opc)[2..] "$word" 2>/dev/null)
  if set -q found[1]; printf '%s\n' $found; else; __fish_complete_path "$word"; end
end
complete -c PROGRAM -f -a '(__PROGRAM)'
`,
}

// Run prints the script.
func (c *Completion) Run(parsed *kong.Context) error {
	_, err := io.WriteString(parsed.Stdout, c.named(completionScripts[c.Shell]))
	return err
}

// Complete prints completions if args come from one of the scripts, and reports whether they do. values returns what a
// flag accepts.
func Complete(parser *kong.Kong, args []string, values func(*kong.Flag) []string) bool {
	if len(args) < 2 || args[0] != completeCommand {
		return false
	}
	for _, word := range complete(parser.Model.Node, args[1:], values) {
		_, _ = fmt.Fprintln(parser.Stdout, word)
	}
	return true
}

// complete returns what the last word can become. It does not connect to a server.
func complete(node *kong.Node, words []string, values func(*kong.Flag) []string) (found []string) {
	last := words[len(words)-1]
	if name, value, joined := strings.Cut(last, "="); joined && strings.HasPrefix(name, "--") { // in zsh and fish
		for _, word := range complete(node, slices.Concat(words[:len(words)-1], []string{name, value}), values) {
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
	case flag != nil:
		found = values(flag)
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
