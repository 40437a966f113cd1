package jsonfields

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

var (
	identifier   = lazy.Regexp(`^[\pL_][\pL\pN_]*`)
	nameBeforeV2 = lazy.Regexp(`^[\pL\p{Nd}!#$%&()*+./:;<=>?@\[\]^_{|}~ -]*$`)
	embedOption  = lazy.Regexp(`,embed\b`)
)

// nameIn returns the name that the first part of a tag gives its field, or "" if it gives none.
func nameIn(part string) string {
	if strings.ContainsAny(part, "\\'\"`") { // these are reserved, so a name cannot be quoted
		return identifier().FindString(part)
	}
	return string([]rune(part)) // each byte that is not UTF-8 becomes U+FFFD
}

// options has the options of a tag that can decide whether a field has a key, and which keys it receives.
type options struct{ embed, strictCase, ignoreCase, omitZero bool }

// optionsIn parses the parts of a tag that follow its name. Whatever follows an option in its part is ignored.
func optionsIn(parts []string) (o options) {
	for _, part := range parts {
		option := identifier().FindString(part)
		if value, isCase := strings.CutPrefix(part, "case:"); isCase {
			option = "case:" + identifier().FindString(value)
		}

		switch option {
		case "embed":
			o.embed = true
		case "case:strict":
			o.strictCase = true
		case "case:ignore":
			o.ignoreCase = true
		case "omitzero":
			o.omitZero = true
		}
	}
	return o
}

// IsMovedByV2 reports whether a field may have another key than it had before encoding/json was built on
// encoding/json/v2. That concerns the option embed, and a name with unusual characters, such as json:"€".
//
// Stored checksums depend on the result, so it must never change for a tag.
func (f Field) IsMovedByV2() bool {
	return embedOption().MatchString(f.TagText) || !nameBeforeV2().MatchString(f.TagName)
}
