package streamcopy

import "strconv"

// These messages tell the user about caveats of a successful copy.
const (
	noteEmitted = "these streams were written by a projection and are copied; exclude them if the projection will run on the target"
	noteLinks   = "some links point into projection streams, whose event numbers can differ on the target"
	noteMaxAge  = "$maxAge counts from the time of the copy, because copied events get new timestamps"
	noteKept    = "the target keeps its own metadata, or events that are deleted in the source, " +
		"because applications may already be using it"
	noteRemoved = "events that are deleted on the target are still readable in the source; " +
		"if they must be removed, delete them in the source too"
	noteOthers  = "streams that exist only on the target are left unchanged"
	NoteExpired = "events that have expired since the export are skipped"
	noteIgnored = "the source ignores the metadata of these streams, and it would break the target's projections; " +
		`the copy stores it under the key "ignoredMetadata"`
	noteErased    = "a key was erased after it was copied; scavenge the target too, or the key will remain in its $all"
	noteUnmatched = "nothing in the source matches these excluded names"
)

// Note adds a name to a note that gives examples.
func (p *Plan) Note(text, name string) { p.notes.Add(text, strconv.Quote(name)) }

// NoteEach adds a name to a note that lists all of them.
func (p *Plan) NoteEach(text, name string) { p.notes.AddEach(text, strconv.Quote(name)) }

// NoteText adds a note without names.
func (p *Plan) NoteText(text string) { p.notes.Add(text, "") }
