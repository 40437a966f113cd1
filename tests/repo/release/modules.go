package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

const rootModule = "github.com/goeventstore/eventstore"

// private matches the directories of modules that users do not import.
var private = regexp.MustCompile(`^(bench|examples|internal|testdata|tests)(/|$)`)

// module is a nested module.
type module struct {
	dir      string
	requires []string          // paths of the modules of this repository that it requires
	versions map[string]string // the required version of each
}

func (m module) path() string { return rootModule + "/" + m.dir }

// nestedModules returns the modules that require another module of the repository.
func nestedModules(ctx context.Context, repository string) (modules []module, err error) {
	files, err := run(ctx, repository, nil, "git", "ls-files", "*/go.mod")
	if err != nil {
		return nil, err
	}
	for file := range strings.FieldsSeq(files) {
		text, err := run(ctx, repository, nil, "go", "mod", "edit", "-json", file)
		if err != nil {
			return nil, err
		}
		var parsed struct {
			Require []struct{ Path, Version string }
		}
		if err := json.Unmarshal([]byte(text), &parsed); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		m := module{dir: path.Dir(file), versions: make(map[string]string)}
		for _, required := range parsed.Require {
			if strings.HasPrefix(required.Path+"/", rootModule+"/") {
				m.requires = append(m.requires, required.Path)
				m.versions[required.Path] = required.Version
			}
		}
		if len(m.requires) > 0 {
			modules = append(modules, m)
		}
	}
	return modules, nil
}

// publicInOrder returns the public modules. Each comes after those that it requires.
func publicInOrder(modules []module) (ordered []module, err error) {
	left := slices.DeleteFunc(slices.Clone(modules), func(m module) bool { return private.MatchString(m.dir) })
	done := map[string]bool{rootModule: true}
	for len(left) > 0 {
		i := slices.IndexFunc(left, func(m module) bool {
			return !slices.ContainsFunc(m.requires, func(required string) bool { return !done[required] })
		})
		if i < 0 {
			return nil, fmt.Errorf("%s requires %v, which cannot be released before it; remove the cycle or the private module",
				left[0].dir, left[0].requires)
		}
		ordered, done[left[i].path()] = append(ordered, left[i]), true
		left = slices.Delete(left, i, i+1)
	}
	return ordered, nil
}
