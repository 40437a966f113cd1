package formats_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed/internal/formats"
)

var (
	paid    = formats.Events{"paid": reflect.TypeFor[struct{ Cents, Tip int }]()}
	withFee = formats.Events{"paid": reflect.TypeFor[struct{ Cents, Fee, Tip int }]()}
)

const (
	object = `"paid" object`
	cents  = `"paid".cents integer`
	fee    = `"paid".fee integer`
	tip    = `"paid".tip integer`
)

// rows joins rows of text. The last one gets no line end.
func rows(lineEnd string, texts ...string) string { return strings.Join(texts, lineEnd) }

func fileWith(t *testing.T, content string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "events.txt")
	require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
	return name
}

// requireContent also requires that no other file is left in the directory.
func requireContent(t *testing.T, name, want string) {
	t.Helper()
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, want, string(data))
	entries, err := os.ReadDir(filepath.Dir(name))
	require.NoError(t, err)
	require.Len(t, entries, 1)
}

func TestANewFileGetsAHeader(t *testing.T) {
	for _, name := range []string{filepath.Join(t.TempDir(), "new", "dir", "events.txt"), fileWith(t, "")} {
		require.ErrorContains(t, formats.Check(paid, name), rows("\n+ ", "added these lines:", object, cents, tip))
		require.NoError(t, formats.Check(paid, name))
		requireContent(t, name, rows("\n",
			"# What stored events can contain, kept by CheckFormats. Never regenerate this file, or replace text in it.",
			`# To give up a line, write "dropped" before it.`,
			"", object, cents, tip, ""))
	}
}

func TestANewLineChangesNoOtherByte(t *testing.T) {
	const dropped = "dropped\t\"paid\".note string # unused"
	for name, tt := range map[string]struct{ before, after string }{
		"sorted":            {rows("\n", object, cents, tip, ""), rows("\n", object, cents, fee, tip, "")},
		"from Windows":      {"\ufeff" + rows("\r\n", object, cents, tip), "\ufeff" + rows("\r\n", object, cents, fee, tip)},
		"only CR":           {rows("\r", "# why", object, cents, tip), rows("\r", "# why", object, cents, fee+"\n"+tip)},
		"before the first":  {"\ufeff" + rows("\n", tip, object, cents), "\ufeff" + rows("\n", fee, tip, object, cents)},
		"twice":             {rows("\n", object, tip, cents, tip), rows("\n", object, fee, tip, cents, tip)},
		"a comment above":   {rows("\n", object, cents, "# a", " # b", tip), rows("\n", object, cents, fee, "# a", " # b", tip)},
		"a lone comment":    {rows("\n", object, cents, "# a", "", tip), rows("\n", object, cents, "# a", "", fee, tip)},
		"a comment behind":  {rows("\n", object, cents+` # "net`, tip), rows("\n", object, cents+` # "net`, fee, tip)},
		"Latin-1 in it":     {rows("\n", object, cents+" # f\xfcr", tip), rows("\n", object, cents+" # f\xfcr", fee, tip)},
		"spaces":            {rows(" \n\t", object, cents, tip), rows(" \n", object, "\t"+cents, fee+"\n\t"+tip)},
		"a dropped line":    {rows("\n", object, cents, dropped, tip), rows("\n", object, cents, fee, dropped, tip)},
		"two joined files":  {rows("\n", object, cents, "\ufeff"+tip), rows("\n", object, cents, fee, "\ufeff"+tip)},
		"comments that end": {rows("\n", object, cents, tip, "# end"), rows("\n", object, cents, fee, tip, "# end")},
	} {
		t.Run(name, func(t *testing.T) {
			file := fileWith(t, tt.before)
			require.NoError(t, formats.Check(paid, file))
			requireContent(t, file, tt.before)
			require.ErrorContains(t, formats.Check(withFee, file), "added these lines:\n+ "+fee+"\nRun")
			requireContent(t, file, tt.after)
			require.NoError(t, formats.Check(withFee, file))
			require.ErrorContains(t, formats.Check(paid, file), "-:\n- "+fee+"\nStored")
		})
	}
}

func TestALineIsAddedAfterOneWithoutALineEnd(t *testing.T) {
	file := fileWith(t, rows("\r\n", object, cents))
	require.ErrorContains(t, formats.Check(paid, file), "commit the file")
	requireContent(t, file, rows("\r\n", object, cents, tip, ""))
}

func TestAFileThatIsNotUnderstoodStaysAsItIs(t *testing.T) {
	for content, want := range map[string]string{
		rows("\n", object, "<<<<<<< HEAD", cents): `line 2 is neither a format nor a # comment: "<<<<<<< HEAD"`,
		rows("\r\n", "", object, "version 2"):     "line 3 is neither",
		`Dropped "paid".fee integer`:              "line 1 is neither",
		`dropped "paid".fee`:                      "line 1 is neither",
		`dropped "paid".Fee integer`:              "line 1 is neither", // it would not keep the name from coming back
		"\"bezahlt-f\xfcr\" object":               "line 1 is not UTF-8",
		"\xff\xfe#\x00\n\x00":                     "UTF-16",
		strings.Repeat("\x1b", 1<<20):             `\x1b\x1b". Correct it`,
	} {
		file := fileWith(t, content)
		err := formats.Check(paid, file)
		require.ErrorContains(t, err, want)
		require.Less(t, len(err.Error()), 1000)
		requireContent(t, file, content)
	}
}

func TestAFileThatCannotBeRead(t *testing.T) {
	require.ErrorContains(t, formats.Check(paid, t.TempDir()), "cannot read the file: ")

	huge := fileWith(t, "")
	require.NoError(t, os.Truncate(huge, 64<<20+1))
	require.ErrorContains(t, formats.Check(paid, huge), "larger than 64 MiB")
}

func TestAddingALineKeepsALinkAndThePermissions(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("NOT TESTED on Windows, which has no permission bits, and links only for administrators")
	}
	file := fileWith(t, rows("\n", object, cents, ""))
	require.NoError(t, os.Chmod(file, 0o664))
	link := filepath.Join(t.TempDir(), "link.txt")
	require.NoError(t, os.Symlink(file, link))
	require.ErrorContains(t, formats.Check(paid, link), "commit the file")
	requireContent(t, file, rows("\n", object, cents, tip, ""))
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o664), info.Mode())

	// A new file in place of the link would forget all formats.
	require.NoError(t, os.Remove(file))
	require.ErrorIs(t, formats.Check(paid, link), os.ErrNotExist)
	target, err := os.Readlink(link)
	require.NoError(t, err)
	require.Equal(t, file, target)
}

func TestTheLimitOfAnEvent(t *testing.T) {
	fields := make([]reflect.StructField, 10_000)
	for i := range fields {
		fields[i] = reflect.StructField{Name: fmt.Sprint("F", i), Type: reflect.TypeFor[int]()}
	}
	file := fileWith(t, "")
	require.ErrorContains(t, formats.Check(formats.Events{"e": reflect.StructOf(fields)}, file), "store IDs")
	largest := reflect.StructOf(fields[1:]) // the event itself has a line too
	require.ErrorContains(t, formats.Check(formats.Events{"a": largest, "b": largest}, file), "commit the file")
}

// Whatever a name or a tag contains, its lines are read back, and cannot be mistaken for others.
func FuzzNamesAndTags(f *testing.F) {
	for _, text := range []string{"", "a.b c", `a" #b`, "x,a #b", "\\", "a\nb\r", "\x00", "\xff", "größe\u2028", "\ufeff", "dropped ", "\U0001FAE9"} {
		f.Add(text, text)
	}
	f.Fuzz(func(t *testing.T, name, tag string) {
		field := reflect.StructField{Name: "F", Type: reflect.TypeFor[int](), Tag: reflect.StructTag(fmt.Sprintf("json:%q", tag))}
		events := formats.Events{name: reflect.StructOf([]reflect.StructField{field})}
		file := fileWith(t, "")
		require.ErrorContains(t, formats.Check(events, file), "commit the file")
		require.NoError(t, formats.Check(events, file))
		require.ErrorContains(t, formats.Check(formats.Events{name + "x": events[name]}, file), "has lost")
	})
}
