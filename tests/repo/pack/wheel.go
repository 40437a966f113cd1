package main

import (
	"archive/zip"
	"bytes"
	"cmp"
	"compress/flate"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"
)

// versionParts matches the versions of tests/repo/release, and GoReleaser's snapshots of them. All are valid in npm.
var versionParts = regexp.MustCompile(`^(\d+\.\d+\.\d+)(?:-([a-z]+)(?:\.(\d+))?)?(?:-SNAPSHOT-([0-9a-z]+))?$`)

// pythonVersion returns a version in the normal form of PEP 440. That has only three kinds of pre-release, so any other
// becomes a development release. A snapshot becomes a local version, which PyPI refuses.
func pythonVersion(version string) (string, error) {
	parts := versionParts.FindStringSubmatch(version)
	if parts == nil {
		return "", fmt.Errorf("invalid version %q; use a form such as 0.1.0, 0.1.0-rc.1 or 0.1.0-SNAPSHOT-1a2b3c4", version)
	}
	result, kind, number, commit := parts[1], parts[2], parts[3], parts[4]
	if kind != "" {
		result += cmp.Or(map[string]string{"alpha": "a", "beta": "b", "rc": "rc"}[kind], ".dev") + cmp.Or(number, "0")
	}
	if commit != "" {
		result += "+g" + commit // without a letter, a commit of digits would lose its leading zeros
	}
	return result, nil
}

// wheel returns the Python package for one system.
func (b build) wheel() (file, error) {
	version, err := pythonVersion(b.version)
	if err != nil {
		return file{}, err
	}
	const dir, pkg = "wrappers/python/", "wrappers/python/goeventstore/"
	p, info := platforms[b.system], "goeventstore-"+version+".dist-info/"
	code, err := b.read("goeventstore", pkg+"__init__.py", pkg+"_command.py", pkg+"pytest_plugin.py", pkg+"py.typed")
	if err != nil {
		return file{}, err
	}
	copied, err := b.read(info, append([]string{dir + "entry_points.txt"}, licenses...)...)
	if err != nil {
		return file{}, err
	}
	texts, err := b.read("", dir+"METADATA", dir+"README.md")
	if err != nil {
		return file{}, err
	}
	tags := []byte("Wheel-Version: 1.0\nGenerator: goeventstore\nRoot-Is-Purelib: false\n")
	for tag := range strings.SplitSeq(p.tags, ".") {
		tags = fmt.Appendf(tags, "Tag: py3-none-%s\n", tag)
	}
	files := slices.Concat(code, []file{{"goeventstore/" + p.programName(), 0o755, b.program}}, copied, []file{
		{info + "METADATA", 0o644, fmt.Appendf(nil, "%sVersion: %s\n\n%s", texts[0].data, version, texts[1].data)},
		{info + "WHEEL", 0o644, tags},
	})
	var record []byte
	for _, f := range files {
		sum := sha256.Sum256(f.data)
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", f.name, base64.RawURLEncoding.EncodeToString(sum[:]), len(f.data))
	}
	data, err := zipped(append(files, file{info + "RECORD", 0o644, fmt.Appendf(record, "%sRECORD,,\n", info)}))
	return file{"goeventstore-" + version + "-py3-none-" + p.tags + ".whl", 0o644, data}, err
}

// zipped returns a zip file without data descriptors, because PyPI refuses those. So the sizes and checksums must be
// known before each header is written.
func zipped(files []file) ([]byte, error) {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range files {
		var packed bytes.Buffer
		compressor, _ := flate.NewWriter(&packed, flate.DefaultCompression) // the level is valid, and a buffer does not fail
		_, _ = compressor.Write(f.data)
		_ = compressor.Close()
		header := &zip.FileHeader{
			Name: f.name, Method: zip.Deflate, CreatorVersion: 20, ReaderVersion: 20, CRC32: crc32.ChecksumIEEE(f.data),
			CompressedSize64: uint64(packed.Len()), UncompressedSize64: uint64(len(f.data)),
		}
		header.SetMode(f.mode)
		header.SetModTime(modified) //nolint:staticcheck // CreateRaw ignores the field Modified
		entry, err := w.CreateRaw(header)
		if err != nil {
			return nil, err
		}
		if _, err := packed.WriteTo(entry); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}
