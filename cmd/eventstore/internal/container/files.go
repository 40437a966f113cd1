package container

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// dataDirs lists where the official KurrentDB and older EventStoreDB images keep data. Our Dockerfile creates both.
var dataDirs = []string{"var/lib/kurrentdb", "var/lib/eventstore"}

// addStorage adds the --db flag, which selects the data directory. A real server stores events on disk unless MEM_DB is
// true, so we do too. They then survive a restart of the container even without a volume.
func (t *translation) addStorage() {
	db, hasDB := t.get("DB")
	if t.boolean("MEM_DB", false) {
		if hasDB {
			t.Ignored = append(t.Ignored, db.name)
		}
		return
	}
	if hasDB {
		t.add("--db", db.value)
		return
	}
	if t.useVolume() {
		return
	}

	_, onDisk := t.get("MEM_DB")
	_, statErr := fs.Stat(t.Root, dataDirs[0]) // the directory is missing when running outside the image
	_, cluster := t.serve["--cluster"]
	onDiskByDefault := statErr == nil && !cluster
	if onDisk || onDiskByDefault {
		t.useDir(dataDirs[0])
	}
}

// useVolume points --db at a data directory that is on a mounted volume, and reports whether it found one.
func (t *translation) useVolume() bool {
	mounts, _ := fs.ReadFile(t.Root, "proc/self/mountinfo") // every Linux container has this file
	mounted := slices.DeleteFunc(slices.Clone(dataDirs), func(dir string) bool {
		for line := range strings.Lines(string(mounts)) {
			if fields := strings.Fields(line); len(fields) > 4 && strings.HasPrefix("/"+dir+"/", fields[4]+"/") {
				return false
			}
		}
		return true
	})
	if len(mounted) == 0 {
		return false
	}

	// If both directories are on volumes, prefer the directory that already contains a database.
	used := slices.IndexFunc(mounted, func(dir string) bool {
		return exists(t.Root, dir+"/"+ownLog) || exists(t.Root, dir+"/"+realLog)
	})
	t.useDir(mounted[max(used, 0)])
	return true
}

func (t *translation) useDir(dir string) { t.add("--db", filepath.Join(t.RootPath, dir)) }

// A data directory contains ownLog if our server has used it, and realLog if the official KurrentDB server has.
const (
	ownLog  = "eventstore.db"
	realLog = "writer.chk"
)

func exists(files fs.FS, name string) bool {
	_, err := fs.Stat(files, name)
	return err == nil
}

// CheckData returns an error if a directory contains only the database of a real server, because the embedded server
// cannot read it and would start empty.
func CheckData(dir fs.FS, path string) error {
	if exists(dir, realLog) && !exists(dir, ownLog) {
		return fmt.Errorf("%s contains the database of a real server, which this server cannot read: mount an empty volume, "+
			"and move the events with eventstore copy if you need them", path)
	}
	return nil
}

// rejectConfigFiles reports an error for each configuration file that a real server would read, unless it only sets up
// logging. The image contains no such files, so the user must have mounted them.
func (t *translation) rejectConfigFiles() {
	for _, name := range []string{"kurrentdb", "eventstore"} {
		for _, pattern := range []string{"*.conf", "config/*.json"} {
			found, _ := fs.Glob(t.Root, "etc/"+name+"/"+pattern) // the patterns are valid
			for _, file := range found {
				if t.configuresOnlyLogs(file) {
					t.Ignored = append(t.Ignored, "/"+file)
				} else {
					t.fail("/%s is not supported: %s", file, noFiles)
				}
			}
		}
	}
}

// configuresOnlyLogs reports whether a file is a JSON object that contains nothing but logging sections.
func (t *translation) configuresOnlyLogs(file string) bool {
	text, _ := fs.ReadFile(t.Root, file) // if the file cannot be read, Unmarshal fails
	var sections map[string]json.RawMessage
	err := json.Unmarshal(bytes.TrimPrefix(text, []byte("\uFEFF")), &sections)
	maps.DeleteFunc(sections, func(name string, _ json.RawMessage) bool { return keyOf(name) == "logging" || keyOf(name) == "serilog" })
	return err == nil && len(sections) == 0
}
