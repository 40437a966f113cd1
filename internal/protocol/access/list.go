package access

import (
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

// Right is a permission on a stream.
type Right uint8

// The permissions on a stream. MetaRead and MetaWrite apply to its metadata.
const (
	Read Right = iota
	Write
	Delete
	MetaRead
	MetaWrite
	numRights // the number of permissions
)

// AllStreams is the name under which permissions on the whole log are checked.
const AllStreams = "$all"

// Roles with a special meaning.
const (
	roleAll    = "$all" // in an ACL, grants the permission to everybody, even anonymous users
	RoleAdmins = "$admins"
	RoleOps    = "$ops"
)

// List is an ACL, which holds the roles for each permission. Nil roles mean that the defaults apply, and empty roles
// restrict the permission to administrators.
type List [numRights][]string

// aclKeys maps each permission to its key in the JSON form of an access control list.
var aclKeys = [numRights]string{"$r", "$w", "$d", "$mr", "$mw"}

// Parse reads the value of $acl. If a key occurs twice, the last one counts. An unknown key makes the list invalid.
func (a *List) Parse(r *dotnet.JSONReader) bool {
	*a = List{}
	if !r.Is(dotnet.Object) {
		return false
	}

	for r.Is(dotnet.Member) {
		right := slices.Index(aclKeys[:], r.Text)
		if right < 0 || !parseRoles(r, &a[right]) {
			return false
		}
	}
	return r.Kind == dotnet.ObjectEnd
}

// parseRoles reads a role or an array of roles.
func parseRoles(r *dotnet.JSONReader, list *[]string) bool {
	if !r.Next() {
		return false
	}

	switch r.Kind {
	case dotnet.Text:
		*list = []string{r.Text}
		return true
	case dotnet.Array:
		*list = []string{}
		for r.Is(dotnet.Text) {
			*list = append(*list, r.Text)
		}
		return r.Kind == dotnet.ArrayEnd
	default:
		return false
	}
}
