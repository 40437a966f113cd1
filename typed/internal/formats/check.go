// Package formats compares the types of events with a file that lists what stored events can contain. It does the work
// of typed.Registry.CheckFormats, whose comment describes the file, which is a stored format.
package formats

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Events maps each event name to the Go type into which its JSON is decoded, or to nil if its data is not JSON.
type Events map[string]reflect.Type

// Check returns an error if the events and the file differ. If the only difference is that the events have new lines,
// it adds them to the file, so that the next call passes. It changes the file in no other case.
func Check(events Events, name string) error {
	current, err := describe(events)
	if err != nil {
		return err
	}
	f, err := read(name)
	if err != nil {
		return err
	}

	d := compare(f, current)
	switch {
	case len(d.lost) > 0:
		return d.lostError(events)
	case len(d.unconfirmed) > 0:
		return fmt.Errorf("the option embed has no effect on these fields, because of the name in their tag or their type:\n%s"+
			"If it had an effect in a deployed release, stored events would lose these values, so undo the change.\n"+
			"Otherwise add these lines to the file yourself, without the +", list("+", d.unconfirmed))
	case len(d.reused) > 0:
		return fmt.Errorf("these names were dropped, but stored events can still have them:\n%s"+
			`Choose other names. If you mean the same field or tag as before, remove the word "dropped" in the file`,
			list("+", d.reused))
	case len(d.added) == 0:
		return nil
	}

	if err := write(name, f.with(d.added)); err != nil {
		return fmt.Errorf("cannot write the file: %w\n%sRun the test where it can add these lines, and commit the file",
			err, list("+", d.added))
	}
	return fmt.Errorf("added these lines:\n%sRun the test again, and commit the file. "+
		"Deploy all readers before you write a new type or field",
		list("+", d.added))
}

// difference lists how the event types in the code differ from the schema file that the user has committed.
type difference struct {
	// lost has the lines of the file that the code no longer matches. Lines that the user marked "dropped" don't count.
	lost   []line
	added  []line // entries that the code needs, but that the schema file lacks or marks "dropped"
	reused []line // new fields or events that have the name of one that the user marked as removed

	hasHidden   bool   // some lines are lost because a new field competes for their key
	unconfirmed []line // new lines that only the user may add; see ignoredEmbed

	isDropped map[string]bool // the events and fields that the file marks as removed on purpose
}

func compare(f file, current description) (d difference) {
	isCurrent := make(map[line]bool, len(current.lines))
	for _, l := range current.lines {
		isCurrent[l] = true
	}

	isInFile := make(map[line]bool)
	d.isDropped = make(map[string]bool)
	for _, r := range f.rows {
		switch {
		case r.isDropped:
			d.isDropped[r.path] = true
		case r.path != "" && !isInFile[r.line]:
			isInFile[r.line] = true
			if !isCurrent[r.line] {
				d.lost = append(d.lost, r.line)
			}
		}
	}

	for _, l := range current.lines {
		if isInFile[l] {
			continue
		}
		d.added = append(d.added, l)
		if d.isDropped[l.path] && !strings.HasPrefix(l.kind, exactKey) { // the field's other line tells whether it is new
			d.reused = append(d.reused, l)
		}
	}

	hidden := hiddenLines(current.rivals, isInFile)
	d.lost = append(d.lost, hidden...)
	d.hasHidden = len(hidden) > 0
	d.unconfirmed = unconfirmedLines(current.ignoredEmbeds, isInFile)
	return d
}

const (
	adviceForRegistries = `If these events belong to another registry, the two registries share this file.
Give each its own file: move the lines of one registry to a second file, and pass that to its CheckFormats.
Otherwise this registry can no longer read these events`
	adviceForHidden = `A new field has the same JSON key as an old one, because the option embed puts them into one object.
Give the new field another key. An object can also have only one field for unknown keys`
	adviceForValues = `Stored events would lose these values or fail to decode. Undo the change, or give each of these
events a new name. Pass the old name to typed.Formerly, or to typed.FormerName if the fields are the same.
If no reader needs the stored values, write "dropped" before each of these lines in the file.
Delete a line only if it was never deployed, or if the new type reads all stored values`
	adviceForTags = `Without its personal tag, a field is stored in plaintext for good.
Restore the tag, or write "dropped" before its line in the file`
	adviceForMerges = `If a merge has left a line both with and without "dropped", keep only the dropped one`
)

// hasLostName reports whether the committed schema file lists an event type that the code no longer registers.
func (d difference) hasLostName(events Events) bool {
	isRegistered := make(map[string]bool, len(events)) // keyed by quoted event name, as the file spells it
	for name := range events {
		isRegistered[quote(name)] = true
	}
	return slices.ContainsFunc(d.lost, func(l line) bool { return eventPath().MatchString(l.path) && !isRegistered[l.path] })
}

func (d difference) lostError(events Events) error {
	isValueLost := make(map[string]bool) // by path
	for _, l := range d.lost {
		if l.kind != personal {
			isValueLost[l.path] = true
		}
	}

	var advice []string
	if d.hasLostName(events) {
		advice = append(advice, adviceForRegistries)
	}
	if d.hasHidden {
		advice = append(advice, adviceForHidden)
	}
	if len(isValueLost) > 0 {
		advice = append(advice, adviceForValues)
	}
	if slices.ContainsFunc(d.lost, func(l line) bool { return !isValueLost[l.path] }) {
		advice = append(advice, adviceForTags)
	}
	if slices.ContainsFunc(d.lost, func(l line) bool { return d.isDropped[l.path] }) {
		advice = append(advice, adviceForMerges)
	}

	return errors.New("the registry has lost the lines marked -:\n" + list("-", d.lost) + list("+", d.added) +
		strings.Join(advice, ".\n"))
}

func list(mark string, lines []line) string {
	var text strings.Builder
	for _, l := range lines {
		text.WriteString(mark + " " + l.String() + "\n")
	}
	return text.String()
}
