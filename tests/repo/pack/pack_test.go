package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

var repository = os.DirFS(filepath.Join("..", "..", ".."))

func text(t *testing.T, fsys fs.FS, name string) string {
	t.Helper()
	data, err := fs.ReadFile(fsys, name)
	require.NoError(t, err)
	return string(data)
}

// newBuild returns a build of the real wrappers with a fake program.
func newBuild(t *testing.T, system string) build {
	t.Helper()
	root := fstest.MapFS{"LICENSE": {Data: []byte("license")}, "archive-files/eventstore/NOTICES": {Data: []byte("notices")}}
	require.NoError(t, fs.WalkDir(repository, "wrappers", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			root[name] = &fstest.MapFile{Data: []byte(text(t, repository, name))}
		}
		return err
	}))
	return build{root: root, version: "0.1.0-rc.2", system: system, program: []byte("program for " + system)}
}

type manifest struct {
	Name, Version        string
	OS, CPU              []string
	OptionalDependencies map[string]string
}

func untar(t *testing.T, f file) (fstest.MapFS, manifest) {
	t.Helper()
	unzipped, err := gzip.NewReader(bytes.NewReader(f.data))
	require.NoError(t, err)
	files := make(fstest.MapFS)
	for r := tar.NewReader(unzipped); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		data, err := io.ReadAll(r)
		require.NoError(t, err)
		files[header.Name] = &fstest.MapFile{Data: data, Mode: header.FileInfo().Mode()}
	}
	var m manifest
	require.NoError(t, json.Unmarshal([]byte(text(t, files, "package/package.json")), &m))
	return files, m
}

func requireProgram(t *testing.T, b build, fsys fs.FS, name string) {
	t.Helper()
	require.Equal(t, string(b.program), text(t, fsys, name))
	info, err := fs.Stat(fsys, name)
	require.NoError(t, err)
	require.Equal(t, fs.FileMode(0o755), info.Mode())
}

func TestEachSystemGetsItsPackages(t *testing.T) {
	for _, c := range []struct{ system, os, cpu, program, tag string }{
		{"linux/amd64", "linux", "x64", "eventstore", "manylinux_2_17_x86_64"},
		{"linux/arm64", "linux", "arm64", "eventstore", "musllinux_1_1_aarch64"},
		{"darwin/amd64", "darwin", "x64", "eventstore", "macosx_13_0_x86_64"},
		{"darwin/arm64", "darwin", "arm64", "eventstore", "macosx_13_0_arm64"},
		{"windows/amd64", "win32", "x64", "eventstore.exe", "win_amd64"},
		{"windows/arm64", "win32", "arm64", "eventstore.exe", "win_arm64"},
	} {
		t.Run(c.system, func(t *testing.T) {
			b := newBuild(t, c.system)
			packages, err := b.packages()
			require.NoError(t, err)
			require.Len(t, packages, 3)

			name := "@goeventstore/" + c.os + "-" + c.cpu
			require.Equal(t, "goeventstore-0.1.0-rc.2.tgz", packages[0].name)
			files, m := untar(t, packages[0])
			require.Len(t, m.OptionalDependencies, 6)
			require.Equal(t, b.version, m.OptionalDependencies[name])
			require.Equal(t, fs.FileMode(0o755), files["package/cli.js"].Mode)
			other, err := newBuild(t, "linux/amd64").npmMain()
			require.NoError(t, err)
			require.Equal(t, other, packages[0], "all systems write this file")

			require.Equal(t, "goeventstore-"+c.os+"-"+c.cpu+"-0.1.0-rc.2.tgz", packages[1].name)
			files, m = untar(t, packages[1])
			require.Equal(t, manifest{Name: name, Version: b.version, OS: []string{c.os}, CPU: []string{c.cpu}}, m)
			requireProgram(t, b, files, "package/"+c.program)
			require.Equal(t, "licensenotices", text(t, files, "package/LICENSE")+text(t, files, "package/NOTICES"))

			const info = "goeventstore-0.1.0rc2.dist-info/"
			require.Regexp(t, `^goeventstore-0\.1\.0rc2-py3-none-(\w+\.)*`+c.tag+`(\.\w+)*\.whl$`, packages[2].name)
			wheel, err := zip.NewReader(bytes.NewReader(packages[2].data), int64(len(packages[2].data)))
			require.NoError(t, err)
			requireProgram(t, b, wheel, "goeventstore/"+c.program)
			require.Equal(t, "licensenotices", text(t, wheel, info+"LICENSE")+text(t, wheel, info+"NOTICES"))
			require.Contains(t, text(t, wheel, info+"WHEEL"), "\nTag: py3-none-"+c.tag+"\n")
			require.Contains(t, text(t, wheel, info+"METADATA"), "\nVersion: 0.1.0rc2\n\n# goeventstore\n")
			var record strings.Builder
			for _, f := range wheel.File {
				require.Zero(t, f.Flags&8, "PyPI refuses a data descriptor")
				if f.Name != info+"RECORD" {
					sum := sha256.Sum256([]byte(text(t, wheel, f.Name)))
					fmt.Fprintf(&record, "%s,sha256=%s,%d\n", f.Name, base64.RawURLEncoding.EncodeToString(sum[:]), f.UncompressedSize64)
				}
			}
			require.Equal(t, record.String()+info+"RECORD,,\n", text(t, wheel, info+"RECORD"))
		})
	}
}

// Otherwise npm would ask the registry for packages that nobody has built.
func TestALocalPackageDependsOnlyOnItsOwnSystem(t *testing.T) {
	b := newBuild(t, "darwin/arm64")
	b.local = true
	f, err := b.npmMain()
	require.NoError(t, err)
	_, m := untar(t, f)
	require.Equal(t, map[string]string{"@goeventstore/darwin-arm64": b.version}, m.OptionalDependencies)
}

func TestPythonVersions(t *testing.T) {
	for version, want := range map[string]string{
		"0.1.0":                       "0.1.0",
		"1.2.3-alpha":                 "1.2.3a0",
		"1.2.3-beta.4":                "1.2.3b4",
		"1.2.3-rc.10":                 "1.2.3rc10",
		"1.2.3-nightly.5":             "1.2.3.dev5",
		"0.0.0-SNAPSHOT-0123456":      "0.0.0+g0123456",
		"1.2.3-rc.1-SNAPSHOT-1a2b3c4": "1.2.3rc1+g1a2b3c4",
	} {
		got, err := pythonVersion(version)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

func TestBadInputWritesNothing(t *testing.T) {
	for want, change := range map[string]func(*build){
		`invalid version "v0.1.0"`:     func(b *build) { b.version = "v0.1.0" },
		`the system "plan9/amd64"`:     func(b *build) { b.system = "plan9/amd64" },
		"NOTICES: file does not exist": func(b *build) { delete(b.root.(fstest.MapFS), licenses[1]) },
	} {
		b, out := newBuild(t, "linux/amd64"), t.TempDir()
		change(&b)
		require.ErrorContains(t, run(b, "main.go", out), want)
		written, err := os.ReadDir(out)
		require.NoError(t, err)
		require.Empty(t, written)
	}
}

// The step wrappers of .ci/run runs the files with the examples.
func TestTheExamplesOfTheWrappersAreTested(t *testing.T) {
	tested := text(t, repository, "tests/wrappers/example.test.mjs") + text(t, repository, "tests/wrappers/test_example.py")
	pages, err := fs.Glob(repository, "docs/*/*.md")
	require.NoError(t, err)
	block, usesWrapper := regexp.MustCompile("(?s)```(?:js|python)\n(.*?)```"), regexp.MustCompile(`goeventstore|await start\([{)]|\(eventstore\)`)
	count := 0
	for _, page := range append(pages, "README.md", "wrappers/node/README.md", "wrappers/python/README.md") {
		for _, code := range block.FindAllStringSubmatch(text(t, repository, page), -1) {
			if usesWrapper.MatchString(code[1]) {
				count++
				require.Contains(t, tested, code[1], "change %s and the example in tests/wrappers together", page)
			}
		}
	}
	require.GreaterOrEqual(t, count, 2)
}
