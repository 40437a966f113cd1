package streamcopy

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Other is a system stream that is not copied or that determines who can read the copy, as stored in export files. For
// a user, it holds only the stream's name.
type Other struct {
	Stream   string `json:"stream"`
	Data     string `json:"data,omitempty"`     // last event's data, for default ACLs, policies and system projections
	Metadata string `json:"metadata,omitempty"` // for $all and the streams of system projections
}

// Others holds such system streams of one server, by name.
type Others map[string]Other

// Sorted returns the streams in the order of their names.
func (o Others) Sorted() []Other {
	return slices.SortedFunc(maps.Values(o), func(a, b Other) int { return strings.Compare(a.Stream, b.Stream) })
}

// Names of system streams.
const (
	policySettings = "$authorization-policy-settings"
	ByCategory     = scope.ProjectionPrefix + "$by_category"
	ByEventType    = scope.ProjectionPrefix + "$by_event_type"

	// projectedMetadata is the metadata that built-in projections give each stream they create. It lets everyone read.
	projectedMetadata = `{"$acl":{"$r":"$all","$mr":"$all"}}`
)

// Each name below is a stream in which the server stores the definition of one built-in projection.
var (
	// These projections index events: they fill streams of their own with pointers to events in other streams.
	linkingProjections = []string{
		ByCategory, ByEventType, scope.ProjectionPrefix + "$by_correlation_id", scope.ProjectionPrefix + "$streams",
	}
	systemProjections = append([]string{scope.ProjectionPrefix + "$stream_by_category"}, linkingProjections...)
)

// assumeEnabled marks all built-in projections as running, unless we know their real state. It is meant for our
// embedded server, which does not report that state, but always runs either all of them or none.
func (o Others) assumeEnabled() {
	if o[ByCategory].Data != "" {
		return
	}
	for _, name := range systemProjections {
		o[name] = Other{Stream: name, Data: cmp.Or(o[name].Data, `{"enabled":true}`)}
	}
}

// add saves the server setting that a system event holds, if any. Examples are the default ACLs and user accounts.
func (o Others) add(e *eventstore.Event) {
	name, isMetadata := StreamOf(e)
	other, kind := Other{Stream: name}, scope.KindOf(name)
	if kind.Treatment == scope.Projected && (!isMetadata || string(e.Data) == projectedMetadata) {
		o.assumeEnabled()
	}

	switch {
	case isMetadata && (kind.Treatment == scope.Projected || name == eventstore.AllStreams):
		metadata, _ := Harmless(e.Data, e.JSON)
		other.Metadata = string(streammeta.WithTruncateBefore(metadata, 0))
		if kind.Treatment == scope.Projected && SameRules(metadata, []byte(projectedMetadata)) {
			delete(o, name)
			return
		}
	case isMetadata:
		return
	case kind == scope.Settings || kind == scope.Policies || slices.Contains(systemProjections, name):
		other.Data = string(e.Data)
	case kind.Treatment != scope.LeftBehind:
		return
	case kind == scope.Definitions && e.Type != "$ProjectionUpdated":
		// A projection has several streams. Skip all but its definition, or we would list the projection repeatedly.
		return
	case e.Number == 0 && (name == scope.UserPrefix+"admin" || name == scope.UserPrefix+"ops"):
		return // every server creates these two users
	}

	other.Stream = strings.Clone(name)
	o[other.Stream] = other
}

// projection is the definition of a system projection.
type projection struct {
	Query   string
	Enabled bool
}

func (o Others) projection(stream string) (p projection) {
	_ = json.Unmarshal([]byte(o[stream].Data), &p) // if the server has no such projection, p stays zero
	return p
}

// CategoryRule returns how $by_category finds the category in the name of a stream.
func (o Others) CategoryRule() string {
	rule := strings.Join(strings.Fields(o.projection(ByCategory).Query), " ")
	return cmp.Or(rule, "first -")
}

// noteLeftBehind tells the user what the copy leaves behind, such as users, projections and server settings.
func (p *Plan) noteLeftBehind() {
	for _, o := range p.Others.Sorted() {
		switch kind := scope.KindOf(o.Stream); {
		case kind == scope.Users:
			p.NoteEach(kind.Note, strings.TrimPrefix(o.Stream, scope.UserPrefix))
		case kind == scope.Definitions:
			p.NoteEach(kind.Note, strings.TrimPrefix(o.Stream, scope.ProjectionPrefix))
		case o.Stream == eventstore.AllStreams && !p.target.has(o):
			p.NoteText("the ACL of $all is not copied; set it on the target with eventstore streams acl '$all'")
		case kind.Treatment == scope.LeftBehind && !p.target.has(o):
			p.NoteEach(kind.Note, o.Stream)
		}
	}

	if p.CategoriesDiffer() {
		p.NoteEach("the rule of $by_category is not copied, so $ce- streams will have different events on the target; "+
			"set the source's rule on the target and reset the projection", p.Others.CategoryRule())
	}
}

// has reports whether o contains an equal entry. An entry that holds only a name cannot be compared, and never matches.
func (o Others) has(other Other) bool {
	own, found := o[other.Stream]
	return found && own.Data+own.Metadata != "" &&
		streammeta.Same([]byte(own.Data), []byte(other.Data)) && streammeta.Same([]byte(own.Metadata), []byte(other.Metadata))
}

// CategoriesDiffer reports whether $by_category puts a stream into another category on the sink than in the source.
func (p *Plan) CategoriesDiffer() bool {
	return p.Others[ByCategory].Data != "" && p.Others.CategoryRule() != p.target.CategoryRule()
}

// SawName records that the source has a stream, so that exclusion patterns that match it are not reported as unused.
func (p *Plan) SawName(name string) {
	p.unmatched = slices.DeleteFunc(p.unmatched, func(pattern string) bool { return scope.Matches([]string{pattern}, name) })
}
