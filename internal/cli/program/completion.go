package program

import (
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

// Completion implements the completion command.
type Completion struct {
	Program string `kong:"-"` // the program's name, which must be set before kong.New is called
	Shell   string `arg:"" enum:"bash,zsh,fish" help:"Shell to print the script for: bash, zsh or fish."`
}

// Help returns the text that kong prints below the command's summary.
func (c *Completion) Help() string {
	return c.named(`Add one of these lines to your shell's startup file:

  eval "$(PROGRAM completion bash)"
  eval "$(PROGRAM completion zsh)"    # after compinit
  PROGRAM completion fish | source

Or save the script where the shell looks for it:

  bash   ~/.local/share/bash-completion/completions/PROGRAM
  zsh    _PROGRAM, in a directory on $fpath
  fish   ~/.config/fish/completions/PROGRAM.fish`)
}

func (c *Completion) named(text string) string { return strings.ReplaceAll(text, "PROGRAM", c.Program) }

// completionScripts maps each shell to its completion script. PROGRAM is a placeholder for the program's name.
var completionScripts = map[string]string{
	// We ignore errors from compopt, which macOS's bash 3 lacks. That version offers files whenever nothing matches.
	"bash": `_PROGRAM() {
  local found line=${COMP_LINE:0:COMP_POINT}
  COMPREPLY=()
  while IFS= read -r found; do COMPREPLY+=("$found"); done < <("$1" __complete-bash "$line" "$2" 2>/dev/null)
  if [[ ${COMPREPLY[0]-} == '<files>' ]]; then COMPREPLY=(); else compopt +o default 2>/dev/null; fi
  return 0
}
complete -o default -F _PROGRAM PROGRAM
`,
	// The zsh script ends with an "if" because it can be loaded in two ways. If it is sourced, it only registers its
	// function. If zsh loads it from $fpath because the user pressed Tab, it must call the function right away.
	"zsh": `#compdef PROGRAM
_PROGRAM() {
  local word=$PREFIX
  [[ $compstate[quote] == "'" ]] || word=${word//(#b)\\(?)/$match[1]}
  local -a found=(${(f)"$(${words[1]} __complete-words "${(@Q)words[2,CURRENT-1]}" "$word" 2>/dev/null)"})
  if [[ $found[1] == '<files>' ]]; then compset -P '--[^=]#='; _files; else compadd -a found; fi
}
if [[ $funcstack[1] == _PROGRAM ]]; then _PROGRAM "$@"; else compdef _PROGRAM PROGRAM; fi
`,
	"fish": `function __PROGRAM
  set -l word (commandline -ct | string unescape)
  set -l found (PROGRAM __complete-words (commandline -opc)[2..] "$word" 2>/dev/null)
  if test "$found[1]" = '<files>'
    set -l parts (string match -r -- '^(--[^=]*=|)(.*)' (commandline -ct))
    set found "$parts[2]"(__fish_complete_path "$parts[3]")
  end
  string join \n -- $found
end
complete -c PROGRAM -f -a '(__PROGRAM)'
`,
}

// Run prints the script.
func (c *Completion) Run(parsed *kong.Context) error {
	_, err := io.WriteString(parsed.Stdout, c.named(completionScripts[c.Shell]))
	return err
}
