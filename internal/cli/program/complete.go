package program

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/alecthomas/kong"
)

// filesAnswer is the output that makes a completion script offer file names.
const filesAnswer = "<files>"

// Request describes the value that a shell wants to complete.
type Request struct {
	Command *kong.Node
	Value   *kong.Value       // the flag or positional argument that is being completed
	Prefix  string            // the part that has been typed so far
	Given   map[string]string // the values of the earlier flags and arguments, keyed by name
}

// Complete answers a request from a completion script, and reports whether args were such a request. It calls values
// for the flag values that [CompleteNames] cannot complete itself.
func Complete(parser *kong.Kong, args []string, values func(*kong.Flag) []string) bool {
	return CompleteNames(parser, args, func(r Request) []string {
		if r.Value.Flag == nil {
			return nil
		}
		return values(r.Value.Flag)
	})
}

// CompleteNames reports whether args come from one of the completion scripts, and if so prints the completions, one per
// line. It completes commands, flags, enums and files itself, and calls names for all other values.
//
//	__complete-words WORD...     the words up to the cursor, without quotes
//	__complete-bash LINE WORD    the line up to the cursor, and the end of it that bash replaces
func CompleteNames(parser *kong.Kong, args []string, names func(Request) []string) bool {
	var found []string
	var files bool
	switch {
	case len(args) >= 2 && args[0] == "__complete-words":
		found, files = complete(parser.Model.Node, args[1:], names)
	case len(args) == 3 && args[0] == "__complete-bash":
		found, files = completeForBash(parser.Model.Node, args[1], args[2], names)
	default:
		return false
	}

	if files {
		found = []string{filesAnswer}
	}
	for _, word := range found {
		_, _ = fmt.Fprintln(parser.Stdout, word)
	}
	return true
}

// complete returns the shell completions for a command line, whose last word is the one being typed. The files result
// is true if the shell should offer file names instead.
func complete(root *kong.Node, words []string, names func(Request) []string) (found []string, files bool) {
	r, onlyArguments := parseWords(root, words[:len(words)-1])
	r.Prefix = words[len(words)-1]

	var flagPrefix string // the "--flag=" to put back before each completion, if the word has that form
	waiting := r.Value != nil && r.Value.Flag != nil
	if !waiting && !onlyArguments && strings.HasPrefix(r.Prefix, "-") {
		name, value, hasValue := strings.Cut(r.Prefix, "=")
		flag := findFlag(r.Command, name)
		if !hasValue || flag == nil {
			for _, f := range slices.Concat(r.Command.AllFlags(true)...) {
				found = append(found, "--"+f.Name)
			}
			return filterCompletions(found, r.Prefix, ""), false
		}
		r.Value = flag.Value
		r.Prefix = value
		flagPrefix = name + "="
	}

	switch v := r.Value; {
	case v == nil:
		for _, child := range r.Command.Children {
			if !child.Hidden {
				found = append(found, child.Name)
			}
		}
	case v.Flag == nil && v.Name == "file", v.Flag != nil && (v.Flag.PlaceHolder == "FILE" || v.Flag.PlaceHolder == "DIR"):
		return nil, true
	case v.Enum != "":
		found = v.EnumSlice()
	default:
		found = names(r)
	}
	return filterCompletions(found, r.Prefix, flagPrefix), false
}

// parseWords parses the words before the cursor to find out which command, flag or argument is being completed. r.Value
// is nil if no flag or argument expects the next word. onlyArguments is true if "--" has ended the flags.
func parseWords(root *kong.Node, words []string) (r Request, onlyArguments bool) {
	r = Request{Command: root, Given: map[string]string{}}
	var waiting *kong.Flag // the flag whose value comes next, if any
	arguments := 0
	for _, word := range words {
		child := slices.IndexFunc(r.Command.Children, func(n *kong.Node) bool { return n.Name == word || slices.Contains(n.Aliases, word) })
		switch {
		case waiting != nil:
			r.Given[waiting.Name] = word
			waiting = nil
		case word == "--" && !onlyArguments:
			onlyArguments = true
		case len(word) > 1 && word[0] == '-' && !onlyArguments:
			name, value, hasValue := strings.Cut(word, "=")
			if flag := findFlag(r.Command, name); flag != nil && hasValue {
				r.Given[flag.Name] = value
			} else if flag != nil && !flag.IsBool() {
				waiting = flag
			}
		case child >= 0:
			r.Command = r.Command.Children[child]
		case arguments < len(r.Command.Positional):
			r.Given[r.Command.Positional[arguments].Name] = word
			arguments++
		}
		if r.Command.Name == "help" && r.Command.Parent == root { // the arguments of help are command names
			r.Command = root
		}
	}

	if waiting != nil {
		r.Value = waiting.Value
	} else if arguments < len(r.Command.Positional) {
		r.Value = r.Command.Positional[arguments]
	}
	return r, onlyArguments
}

// findFlag returns the flag that a word such as --output or -o names, or nil.
func findFlag(command *kong.Node, word string) *kong.Flag {
	for _, f := range command.Flags {
		isShortForm := f.Short != 0 && word == "-"+string(f.Short)
		if word == "--"+f.Name || isShortForm {
			return f
		}
	}
	return nil
}

// filterCompletions returns the words that start with prefix, and prepends before to each. It omits words with control
// characters, because a terminal or shell could interpret them as commands.
func filterCompletions(words []string, prefix, before string) (found []string) {
	isCommand := func(r rune) bool { return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) }
	for _, word := range words {
		if word != "" && word != filesAnswer && strings.HasPrefix(word, prefix) && utf8.ValidString(word) && !strings.ContainsFunc(word, isCommand) {
			found = append(found, before+word)
		}
	}
	return found
}
