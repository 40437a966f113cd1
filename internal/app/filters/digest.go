package filters

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/messages/pb"
)

// ErrWider means that a listener's filter may select events that its checkpoint has passed under another filter.
var ErrWider = fmt.Errorf("%w: Config.Where may select more events than the filter with which the checkpoint was saved",
	eventstore.ErrArgument)

// Digest describes a filter in a few characters of ASCII, and shows whether another filter selects more. It is a stored
// format: one letter for the kind of filter, and a hash of each prefix. The empty digest stands for all events.
type Digest string

// The kinds of digest.
const (
	ofCategories = "c"
	ofStreams    = "s"
	ofTypes      = "t"
	ofWhole      = "x" // one hash of the whole filter, which shows only whether another one is equal
)

const hashLength = 4

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return base64.RawURLEncoding.EncodeToString(sum[:])[:hashLength]
}

// DigestOf returns the digest of a valid filter, which may be zero. The order of its prefixes does not matter.
func DigestOf(f eventstore.Filter) Digest {
	if f.IsZero() {
		return ""
	}

	kind, texts := partsOf(&f)
	if kind == ofWhole {
		return Digest(ofWhole + hash(strings.Join(texts, "\x00")))
	}

	parts := []string{kind}
	for _, prefix := range texts {
		parts = append(parts, hash(prefix))
	}
	return Digest(strings.Join(parts, ""))
}

// partsOf returns the kind of a filter's digest, and the texts that go into it.
func partsOf(f *eventstore.Filter) (kind string, texts []string) {
	m, _ := private.FilterMessage(*f)
	texts = slices.Compact(slices.Sorted(slices.Values(m.GetData())))

	switch {
	case m.GetType() == pb.Filter_Regex || index.Of(m) != "":
		return ofWhole, append(texts, m.GetContext().String(), m.GetType().String())
	case private.IsCategory(*f):
		return ofCategories, texts
	case m.GetContext() == pb.Filter_EventType:
		return ofTypes, texts
	}
	return ofStreams, texts
}

// Short returns a digest of five characters for the same filter. It covers only an equal filter.
func (d Digest) Short() Digest {
	if d == "" || d[:1] == ofWhole {
		return d
	}
	return Digest(ofWhole + hash(string(d)))
}

// IsOf reports whether d is the digest of f, in either length.
func (d Digest) IsOf(f eventstore.Filter) bool {
	own := DigestOf(f)
	return d == own || d == own.Short()
}

// Covers reports whether the filter with this digest certainly selects every event that f does.
func (d Digest) Covers(f eventstore.Filter) bool {
	switch {
	case d == "" || d.IsOf(f):
		return true
	case f.IsZero():
		return false
	}

	kind, prefixes := partsOf(&f)
	if d.IsOf(eventstore.ExcludeSystemEvents()) {
		return kind == ofCategories
	}

	own := string(d[:1])
	isCategoryOfStreams := own == ofStreams && kind == ofCategories // a category selects a part of its prefix
	if kind == ofWhole || (own != kind && !isCategoryOfStreams) {
		return false
	}
	return !slices.ContainsFunc(prefixes, d.lacks())
}

// lacks returns a function that reports whether a prefix begins with none of the digest's prefixes.
func (d Digest) lacks() func(prefix string) bool {
	hashes := make(map[string]bool)
	for h := range slices.Chunk([]byte(d[1:]), hashLength) {
		hashes[string(h)] = true
	}

	return func(prefix string) bool {
		for length := range len(prefix) + 1 {
			if hashes[hash(prefix[:length])] {
				return false
			}
		}
		return true
	}
}
