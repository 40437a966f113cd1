package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

func (p platform) npmName() string { return "@goeventstore/" + p.os + "-" + p.cpu }

// npmMain returns the package that users install. It has an optional dependency for each system, of which npm installs
// the one that fits.
func (b build) npmMain() (file, error) {
	manifest, err := b.manifest()
	if err != nil {
		return file{}, err
	}
	optional := make(map[string]string)
	for system, p := range platforms {
		if !b.local || system == b.system {
			optional[p.npmName()] = b.version
		}
	}
	manifest["optionalDependencies"] = optional
	const dir = "wrappers/node/"
	files, err := b.read("", "LICENSE", dir+"README.md", dir+"index.js", dir+"index.d.ts", dir+"program.js", dir+"cli.js")
	if err != nil {
		return file{}, err
	}
	return tarball(manifest, files)
}

// npmProgram returns the package with the program for one system.
func (b build) npmProgram() (file, error) {
	common, err := b.manifest()
	if err != nil {
		return file{}, err
	}
	files, err := b.read("", licenses...)
	if err != nil {
		return file{}, err
	}
	p := platforms[b.system]
	return tarball(map[string]any{
		"name":            p.npmName(),
		"version":         b.version,
		"description":     "The program of the package goeventstore for " + b.system,
		"license":         common["license"],
		"repository":      common["repository"],
		"os":              []string{p.os},
		"cpu":             []string{p.cpu},
		"preferUnplugged": true, // Yarn must not leave the program in a zip file
	}, append(files, file{p.programName(), 0o755, b.program}))
}

// manifest returns the wrapper's package.json with the version of the build.
func (b build) manifest() (map[string]any, error) {
	const name = "wrappers/node/package.json"
	data, err := fs.ReadFile(b.root, name)
	if err != nil {
		return nil, err
	}
	var manifest map[string]any
	if err := json.Unmarshal(data, &manifest); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	manifest["version"] = b.version
	return manifest, nil
}

// tarball returns a package with the layout and the file name that npm pack uses.
func tarball(manifest map[string]any, files []file) (file, error) {
	var text, out bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(manifest); err != nil {
		return file{}, err
	}
	compressor := gzip.NewWriter(&out)
	w := tar.NewWriter(compressor)
	for _, f := range append([]file{{"package.json", 0o644, text.Bytes()}}, files...) {
		if err := w.WriteHeader(&tar.Header{Name: "package/" + f.name, Mode: int64(f.mode), Size: int64(len(f.data)), ModTime: modified}); err != nil {
			return file{}, err
		}
		if _, err := w.Write(f.data); err != nil {
			return file{}, err
		}
	}
	if err := errors.Join(w.Close(), compressor.Close()); err != nil {
		return file{}, err
	}
	name := fmt.Sprintf("%s-%s.tgz", manifest["name"], manifest["version"])
	return file{strings.NewReplacer("@", "", "/", "-").Replace(name), 0o644, out.Bytes()}, nil
}
