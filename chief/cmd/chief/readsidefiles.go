package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/tabindent"
)

// maxFile is the size limit for a read side configuration file. It is enough for thousands of read sides.
const maxFile = 1 << 20

// readFiles loads the read sides from the configuration file at path. If path is a directory, it loads the files in it
// recursively.
func (s *readSidesSettings) readFiles(e *environment, path string) (found []foundReadSide) {
	files := dirFiles{paths: []string{path}}
	info, err := os.Stat(path)
	if err == nil && info.IsDir() {
		files = dirFiles{seen: make(map[string]bool)}
		err = files.add(path)
	}
	if err != nil {
		e.errs = append(e.errs, fmt.Errorf("COS_READ_SIDE_CONFIG: %w", err))
		return nil
	}

	var skipped []string
	for _, file := range files.paths {
		data, err := readLimited(file)
		// A directory may contain unrelated files, such as a README, or backup copies. Skip those with a warning.
		if file != path && !isYAML(file) && isUnrelated(file, data, err) {
			skipped = append(skipped, file)
			continue
		}
		if err != nil {
			e.errs = append(e.errs, err)
			continue
		}

		sides, errs := s.readDocuments(file, data)
		found = append(found, sides...)
		e.errs = append(e.errs, errs...)
		if err := noBreakSpaceError(file, data, errs); err != nil {
			e.errs = append(e.errs, err)
		}
	}

	if n := len(skipped); n > 0 {
		s.deferredLogs = append(s.deferredLogs, func(ctx context.Context, log *slog.Logger) {
			log.LogAttrs(ctx, slog.LevelWarn, "ignoring files that have no readSideId or are backup copies",
				slog.Any("files", skipped[:min(n, 10)]), slog.Int("number", n))
		})
	}
	return found
}

// isUnrelated reports whether a file in the configuration directory can be ignored. That is true of backups such as
// x.yaml.bak, and of files without a readSideId key. If we may not read a file, we assume that it has the key.
func isUnrelated(file string, data []byte, readErr error) bool {
	if isBackupCopy(file) {
		return true
	}
	return !errors.Is(readErr, fs.ErrPermission) && !namesReadSide(data)
}

var isYAML = regexp.MustCompile(`(?i)\.ya?ml$`).MatchString

var idKey = regexp.MustCompile(`(?i)read[_-]?side[_-]?id["']?\s*:`)

// namesReadSide reports whether data looks like a read side configuration, because it contains the key readSideId. Zero
// bytes are ignored, so that UTF-16 files match too.
func namesReadSide(data []byte) bool { return idKey.Match(bytes.ReplaceAll(data, []byte{0}, nil)) }

// isBackupCopy reports whether a file name looks like a backup copy, such as sides.yaml~ or sides.yaml.bak.
var isBackupCopy = regexp.MustCompile(`(?i)(~|\.ya?ml\.(bak|old|orig))$`).MatchString

// dirFiles collects the paths of the files in a directory tree.
type dirFiles struct {
	paths []string
	seen  map[string]bool // the files and directories already visited, keyed by path with symlinks resolved
}

// add collects the file at path, or all files below it if it is a directory. It follows symlinks, because Kubernetes
// mounts the files of a ConfigMap as symlinks. A file with several symlinks to it is collected only once.
func (f *dirFiles) add(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	target, err := filepath.EvalSymlinks(path)
	if err != nil || f.seen[target] {
		return err
	}

	switch {
	case info.IsDir():
		f.seen[target] = true
		entries, err := os.ReadDir(path)
		for _, entry := range entries {
			// Skip hidden entries, such as Kubernetes' internal directories and editors' temporary files.
			if !strings.HasPrefix(entry.Name(), ".") {
				err = errors.Join(err, f.add(filepath.Join(path, entry.Name())))
			}
		}
		return err
	case info.Mode().IsRegular():
		f.seen[target] = true
		f.paths = append(f.paths, path)
	}
	return nil
}

// readDocuments parses a YAML file that has one read side per document. Empty documents are skipped.
func (s *readSidesSettings) readDocuments(path string, data []byte) (found []foundReadSide, errs []error) {
	// Load the file as YAML nodes. An alias node points to its target without copying it, so aliases cannot exhaust
	// memory.
	documents, err := yaml.NewLoader(bytes.NewReader(data), yaml.WithPlugin(tabindent.New()))
	if err != nil {
		return nil, []error{err}
	}

	for {
		var document yaml.Node
		if err := documents.Load(&document); errors.Is(err, io.EOF) {
			return found, errs
		} else if err != nil {
			return found, append(errs, fmt.Errorf("%s%w", path, formatYAMLError(err)))
		}

		for _, content := range document.Content { // a document has a single root node
			if content.Tag != "!!null" {
				f, invalid := s.readDocument(path, content)
				errs = append(errs, invalid...)
				if len(invalid) == 0 {
					found = append(found, f)
				}
			}
		}
	}
}

// readLimited reads a whole file, and returns an error if it is larger than maxFile bytes.
func readLimited(path string) ([]byte, error) {
	file, err := os.Open(path) // #nosec G304 -- the path comes from the operator's own configuration
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()

	data, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	if err == nil && len(data) > maxFile {
		err = fmt.Errorf("%s: a read side configuration file cannot be larger than %d MiB", path, maxFile>>20)
	}
	return data, err
}

// formatYAMLError rewords a YAML parser error for the user. The result is meant to follow the file name directly, so it
// starts with a colon or a comma.
func formatYAMLError(err error) error {
	invalid, isOfParser := errors.AsType[*yaml.LoadError](err)
	switch {
	case !isOfParser:
		return fmt.Errorf(": %w", err)
	case invalid.Stage == yaml.ReaderStage:
		return fmt.Errorf(": %s: save the file as UTF-8", invalid.Message)
	}
	return fmt.Errorf(", line %d is not valid YAML: %s", invalid.Mark.Line, invalid.Message)
}

// readDocument parses one read side's settings from a YAML document. Keys are matched ignoring case, "_" and "-".
func (s *readSidesSettings) readDocument(path string, document *yaml.Node) (f foundReadSide, errs []error) {
	location := fmt.Sprintf("%s, line %d", path, document.Line)
	if document.Kind != yaml.MappingNode {
		return f, []error{fmt.Errorf("%s: a read side must have lines such as %q, and a line %q before the next read side", location, "host: localhost", "---")}
	}

	var unknown, pairs []string
	seen := make(map[string]bool)
	for i := 0; i+1 < len(document.Content); i += 2 {
		name, value := document.Content[i].Value, document.Content[i+1]
		key := readSideKey(name)
		if value.Kind == yaml.AliasNode {
			value = value.Alias
		}

		switch {
		case key == "":
			unknown = append(unknown, name)
		case seen[key]:
			errs = append(errs, fmt.Errorf("%s is set twice", key))
		case value.Kind != yaml.ScalarNode:
			errs = append(errs, fmt.Errorf("%s must be a single value", key))
		case value.Tag != "!!null":
			pairs = append(pairs, key+"="+value.Value)
		}
		seen[key] = true
	}

	e := newEnvironment(pairs) // parse the values by the same rules as environment variables
	id := e.get("readSideId", "")
	if !readSideID.MatchString(id) {
		e.invalid("readSideId", allowedIDs)
	}
	f = e.readSide(id, func(setting string) string { return readSideKeys[setting] })
	f.location = location
	errs = append(errs, e.errs...)

	if len(unknown) > 0 {
		s.deferredLogs = append(s.deferredLogs, func(ctx context.Context, log *slog.Logger) {
			log.LogAttrs(ctx, slog.LevelWarn, "ignoring unknown read side settings",
				slog.String("file", path), slog.String("read_side", id), slog.Any("settings", unknown))
		})
		// If other errors will stop startup, list the unknown keys among them. We would exit before warning about them.
		if len(errs) > 0 {
			errs = append(errs, fmt.Errorf("unknown settings %q", unknown))
		}
	}

	for i, err := range errs {
		errs[i] = fmt.Errorf("%s: read side %q: %w", location, id, err)
	}
	return f, errs
}

// readSideKey returns the canonical spelling of a YAML key, such as useTls for use_tls, or "" if the key is unknown.
func readSideKey(name string) string {
	name = strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) { // drops "_" and "-", and also a byte-order mark
			return -1
		}
		return r
	}, name)

	if strings.EqualFold(name, "readSideId") {
		return "readSideId"
	}
	for _, key := range readSideKeys {
		if strings.EqualFold(name, key) {
			return key
		}
	}
	return ""
}
