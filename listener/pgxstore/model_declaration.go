package pgxstore

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/eventtypes"
	"github.com/goeventstore/eventstore/internal/base/lazy"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// These are the limits of a model. A name and a version must leave room in the 63 bytes of a schema's name.
const (
	maxVersion    = 1_000_000_000
	maxCategories = 1000
)

var modelName = lazy.Regexp(`^[a-z][a-z0-9_]{0,39}$`)

// declaration is a Model that has passed its checks. It says which builds fit, and where each event goes.
type declaration struct {
	name       string
	version    int
	partitions int
	ddl        ddl
	categories []string // sorted

	// handlerCounts has the number of handlers, which can be 0, of each stored name that the registries know. Its keys
	// are a category and such a name, as in "lot-listed".
	handlerCounts map[string]int
	byCategory    map[string]listener.TxHandler[*Tx]
}

// declare checks a model. name replaces its own.
func (m *Model) declare(name string, partitions int) (*declaration, error) {
	switch {
	case !modelName().MatchString(name):
		return nil, invalid("the name must have up to 40 lower-case letters, digits and underscores, and begin with a letter")
	case strings.HasPrefix(name+"_", "pg_"):
		return nil, invalid("PostgreSQL reserves the names of schemas that begin with pg_, so choose another name")
	case m.version < 1 || m.version > maxVersion:
		return nil, invalid("the version must be from 1 to %d, got %d", maxVersion, m.version)
	case len(m.sources) == 0 || len(m.sources) > maxCategories:
		return nil, invalid("From must name 1 to %d categories, got %d", maxCategories, len(m.sources))
	case len(m.handlers) == 0:
		return nil, invalid("it has no handler: call On")
	}

	parsed, err := parseDDL(m.ddl)
	if err != nil {
		return nil, err
	}
	d := &declaration{name: name, version: m.version, partitions: partitions, ddl: parsed}
	return d, d.route(m.sources, m.handlers)
}

// route finds the handlers of each event type.
func (d *declaration) route(sources []source, handlers []handler) error {
	d.handlerCounts = make(map[string]int)
	d.byCategory = make(map[string]listener.TxHandler[*Tx])
	known := make(map[reflect.Type]bool)

	for _, s := range sources {
		switch {
		case s.events == nil:
			return invalid("the registry of the category %.100q is nil", s.category)
		case d.byCategory[s.category] != nil:
			return invalid("From names the category %.100q twice: give it one registry with all its events", s.category)
		}

		byType := make(map[reflect.Type][]handler)
		isIgnored := make(map[string]bool)
		for name, t := range eventtypes.Of(s.events) {
			known[t] = true
			byType[t] = slices.DeleteFunc(slices.Clone(handlers), func(h handler) bool { return !h.accepts(t) })
			isIgnored[name] = len(byType[t]) == 0
			d.handlerCounts[s.category+"-"+name] = len(byType[t])
		}
		d.byCategory[s.category] = dispatcher(s.events, byType, isIgnored)
	}
	d.categories = slices.Sorted(maps.Keys(d.byCategory))

	types := slices.Collect(maps.Keys(known))
	for _, h := range handlers {
		switch {
		case h.call == nil:
			return invalid("the handler of %v is nil", h.takes)
		case !slices.ContainsFunc(types, h.accepts):
			return invalid("the handler of %v would never be called, because no registry of From has that type", h.takes)
		}
	}
	return nil
}

func (h handler) accepts(event reflect.Type) bool {
	if h.takes.Kind() == reflect.Interface {
		return event.Implements(h.takes)
	}
	return event == h.takes
}

// dispatcher returns the handler for the events of one category. isIgnored has the stored names without a handler.
func dispatcher(events *typed.Registry[any], byType map[reflect.Type][]handler, isIgnored map[string]bool) listener.TxHandler[*Tx] {
	// Keep overrides Skip, and delivers an event that cannot be decoded with its error.
	return typed.TxHandler(events.Keep(), func(ctx context.Context, tx *Tx, e typed.Event[any]) error {
		if e.Err != nil && !isIgnored[e.Event.Type] {
			return e.Err
		}

		for _, h := range byType[reflect.TypeOf(e.Value)] {
			tx.queue.hasHandled = true
			if err := h.call(ctx, tx, e); err != nil {
				return err
			}
		}
		return nil
	})
}

// handle is the handler of the model's listener, whose filter lets only the model's categories through.
func (d *declaration) handle(ctx context.Context, tx *Tx, e eventstore.ResolvedEvent) error {
	category, _, _ := strings.Cut(e.Original().Stream, "-")
	return d.byCategory[category](ctx, tx, e)
}

// shape identifies all that two releases must have in common to share a build, apart from their name, their handlers
// and their partitions. It is a stored format: any change of it rebuilds every model of every user.
func (d *declaration) shape() string {
	return fmt.Sprintf("v%d-%s", d.version, digest(strings.Join(d.categories, "-")+"-\n"+d.ddl.canonical))
}

func digest(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }
