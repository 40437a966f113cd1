package access

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

// SettingsStream holds the default ACLs in its last event.
const SettingsStream = "$settings"

// Settings holds the ACLs for streams without their own. It never changes.
type Settings struct {
	user, system List
}

// BuiltInSettings are the defaults if $settings has no lists.
var BuiltInSettings = &Settings{user: grantAll(roleAll), system: grantAll(RoleAdmins)}

// grantAll returns a list that gives all permissions to one role.
func grantAll(role string) (a List) {
	for r := range a {
		a[r] = []string{role}
	}
	return a
}

// Of returns the list for a stream.
func (d *Settings) Of(stream string) *List {
	if strings.HasPrefix(stream, "$") {
		return &d.system
	}
	return &d.user
}

// ParseSettings reads the default ACLs from the data of an event of $settings. If the data is malformed or any value
// has the wrong type, it returns the built-in defaults. Whether the event is marked as JSON does not matter.
func ParseSettings(data []byte) *Settings {
	var given Settings
	if !given.parse(dotnet.NewJSONReader(data)) {
		return BuiltInSettings
	}

	given.user.fillFrom(&BuiltInSettings.user)
	given.system.fillFrom(&BuiltInSettings.system)
	return &given
}

func (d *Settings) parse(r *dotnet.JSONReader) bool {
	if !r.Is(dotnet.Object) {
		return false
	}

	for r.Is(dotnet.Member) {
		var ok bool
		switch r.Text {
		case "$userStreamAcl":
			ok = d.user.Parse(r)
		case "$systemStreamAcl":
			ok = d.system.Parse(r)
		default:
			ok = r.SkipValue()
		}
		if !ok {
			return false
		}
	}
	return r.Kind == dotnet.ObjectEnd
}

// fillFrom fills in each permission that this ACL leaves unset with the roles from another ACL.
func (a *List) fillFrom(from *List) {
	for r := range a {
		if a[r] == nil {
			a[r] = from[r]
		}
	}
}
