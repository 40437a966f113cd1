package access

import (
	"slices"
	"strings"
)

// User is a user who has signed in. A nil *User is anonymous.
type User struct {
	Login string
	Roles []string // the groups of the user, and the login
	// ExactCase: a role in an access list must have the same upper and lower case as that of the user.
	ExactCase bool
}

// IsAdmin reports whether the user is an administrator. Administrators have all rights that anybody can have.
func (u *User) IsAdmin() bool { return u.hasRole(RoleAdmins) }

// hasRole reports whether the user has a role.
func (u *User) hasRole(role string) bool {
	if u == nil {
		return false
	}
	for _, own := range u.Roles {
		if own == role || !u.ExactCase && strings.EqualFold(own, role) {
			return true
		}
	}
	return false
}

// IsOperator reports whether the user may start a scavenge or shut the server down.
func (u *User) IsOperator() bool { return u.IsAdmin() || u.hasRole(RoleOps) }

// hasOneOf reports whether one of the roles in a list applies to the user.
func (u *User) hasOneOf(list []string) bool {
	return slices.Contains(list, roleAll) || u.IsAdmin() || slices.ContainsFunc(list, u.hasRole)
}
