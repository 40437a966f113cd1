// Command ifheader reports assignments to existing variables in the headers of if and switch statements, such as
//
//	if r.before = nil; r.now == nil {
//
// A reader takes such a line for a test, and overlooks that it changes something. Declarations and assignments to err are allowed.
// Only the lines that differ from a commit are checked, so older code keeps its form until somebody changes it:
//
//	go run -C internal/tools ./ifheader COMMIT
package main

import (
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: ifheader COMMIT")
		os.Exit(2)
	}
	problems, err := check(context.Background(), ".", os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, "ifheader:", err)
		os.Exit(2)
	}
	if len(problems) > 0 {
		fmt.Fprintln(os.Stderr, strings.Join(problems, "\n"))
		os.Exit(1)
	}
}

// check returns a message for each assignment that is new since the commit, in the repository that contains dir.
func check(ctx context.Context, dir, commit string) ([]string, error) {
	root, err := git(ctx, dir, "rev-parse", "--show-toplevel")
	if err != nil {
		return nil, err
	}
	root = strings.TrimSpace(root)
	changed, err := changedLines(ctx, root, commit)
	if err != nil {
		return nil, err
	}
	var problems []string
	for _, name := range slices.Sorted(maps.Keys(changed)) {
		lines, err := assignments(filepath.Join(root, name))
		if err != nil {
			return nil, err
		}
		for _, line := range lines {
			if changed[name].contain(line) {
				problems = append(problems, fmt.Sprintf("%s:%d: the header assigns to an existing variable; put that on a line of its own", name, line))
			}
		}
	}
	return problems, nil
}

// assignments returns the lines of a file on which a header changes a variable.
func assignments(path string) (lines []int, err error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(file) {
		return nil, err
	}
	for node := range ast.Preorder(file) {
		var header ast.Stmt
		switch node := node.(type) {
		case *ast.IfStmt:
			header = node.Init
		case *ast.SwitchStmt:
			header = node.Init
		case *ast.TypeSwitchStmt:
			header = node.Init
		}
		if changesVariable(header) {
			lines = append(lines, positions.Position(header.Pos()).Line)
		}
	}
	return lines, nil
}

func changesVariable(header ast.Stmt) bool {
	switch header := header.(type) {
	case *ast.IncDecStmt:
		return true
	case *ast.AssignStmt:
		return header.Tok != token.DEFINE && slices.ContainsFunc(header.Lhs, isRefused)
	}
	return false
}

func isRefused(target ast.Expr) bool {
	name, isName := target.(*ast.Ident)
	return !isName || !slices.Contains([]string{"err", "_"}, name.Name)
}
