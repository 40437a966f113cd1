package eventsrc

import (
	"fmt"
	"hash/crc32"
	"reflect"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/build"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/typed"
)

// labels writes and reads Snapshot.Version, which says what code has built a snapshot. It is a stored format:
//
//	VERSION.SHAPE[.clear]                             an epoch
//	VERSION.SHAPE.NAMES.FIELDS[+BUILD][+halfway]      a snapshot
//	VERSION.SHAPE.NAMES                               a snapshot from before FIELDS was stored
type labels struct {
	value string // VERSION.SHAPE: ViewConfig.Version, and a checksum of the value's type
	// altValue is value with the checksum that a program built with Go 1.27 may have stored for a json.RawMessage.
	altValue string
	// withNames adds a checksum of the event types' names, because code that lacks a type leaves out its events.
	withNames    string
	altWithNames string
	withFields   string // adds a checksum of their fields too
	build        string // +BUILD, or "" if ViewConfig.Version is set

	isPersonal bool // the events can contain personal data
}

const (
	clearMark   = ".clear" // the epoch has no personal data, although the events can
	halfwayMark = "+halfway"
)

// newLabels returns an error if a snapshot cannot store a value of the type.
func newLabels(version int, valueType reflect.Type, events *typed.Registry[any]) (labels, error) {
	shape, altShape, err := jsonshape.Of(valueType)
	if err != nil {
		return labels{}, err
	}

	typePath, _ := jsonshape.DeclaredAs(valueType)
	types := strings.Join(append(events.Names(), typePath), "\n")
	names := fmt.Sprintf(".%08x", crc32.ChecksumIEEE([]byte(types)))

	l := labels{isPersonal: events.IsPersonal()}
	l.value = fmt.Sprintf("%d.%s", version, shape)
	l.altValue = fmt.Sprintf("%d.%s", version, altShape)
	l.withNames = l.value + names
	l.altWithNames = l.altValue + names
	l.withFields = l.withNames + "." + events.Checksum()
	if version == 0 {
		l.build = "+" + build.ID()
	}
	return l, nil
}

// of returns the label for a new snapshot. snapshotOf has made sure that it has no personal data.
func (l *labels) of(source engine.Source) string {
	switch {
	case source == engine.Epoch && l.isPersonal:
		return l.value + clearMark
	case source == engine.Epoch:
		return l.value
	case source == engine.Halfway:
		return l.withFields + l.build + halfwayMark
	}
	return l.withFields + l.build
}

// beginsWith reports whether the parts of a label begin with the given ones.
func beginsWith(label, parts string) bool {
	rest, hasPrefix := strings.CutPrefix(label, parts)
	return hasPrefix && (rest == "" || rest[0] == '.')
}

// lacksFields reports whether a label of any view is from before FIELDS was stored. Such a snapshot was not checked for
// personal data either.
func lacksFields(label string) bool { return strings.Count(label, ".") < 3 }

// hasOtherFields reports whether only the fields of the event types have changed since a label was stored.
func (l *labels) hasOtherFields(label string) bool {
	types, _, _ := strings.Cut(label, "+")
	return types != l.withFields && types != l.withNames && beginsWith(types, l.withNames)
}

// hasValue reports whether the values with a label can be decoded without a conversion.
func (l *labels) hasValue(label string) bool {
	return beginsWith(label, l.value) || beginsWith(label, l.altValue)
}

// describeEpoch says what the label of an epoch shows. Its code does not count, because ConvertEpoch can adapt it.
func (l *labels) describeEpoch(label string) engine.Candidate {
	return engine.Candidate{Source: engine.Epoch, IsPersonal: l.isPersonal && !strings.HasSuffix(label, clearMark)}
}

// describeSnapshot says what the label of a snapshot shows. If it has no FIELDS, looksExact decides whether they count
// as unchanged.
func (l *labels) describeSnapshot(label string, looksExact func() bool) engine.Candidate {
	c := engine.Candidate{Source: engine.Snapshot}
	label, isHalfway := strings.CutSuffix(label, halfwayMark)
	if isHalfway {
		c.Source = engine.Halfway
	}

	types, _, _ := strings.Cut(label, "+")
	isOld := label == l.withNames && !l.isPersonal
	hasSameTypes := types == l.withFields || (isOld && looksExact())
	switch {
	case hasSameTypes && strings.HasSuffix(label, l.build):
		c.Code = engine.SameCode
	case hasSameTypes:
		c.Code = engine.OtherBuild
	case isOld, l.hasOtherFields(label), strings.HasPrefix(label, l.altWithNames+"."):
		c.Code = engine.OtherEventTypes
	default:
		c.Code = engine.OtherVersion
	}
	return c
}
