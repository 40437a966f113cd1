package access

import (
	"slices"
	"strings"
)

// User is an authenticated user. A nil *User is anonymous.
type User struct {
	Login string
	Roles []string // the groups of the user, and the login
	// ExactCase makes the comparison of roles case-sensitive.
	ExactCase bool
}

// IsAdmin reports whether the user is an administrator, who has every permission that can be granted.
func (u *User) IsAdmin() bool { return u.hasRole(RoleAdmins) }

// hasRole reports whether the user has a role.
func (u *User) hasRole(role string) bool {
	if u == nil {
		return false
	}

	if u.ExactCase {
		return slices.Contains(u.Roles, role)
	}
	return slices.ContainsFunc(u.Roles, func(own string) bool { return strings.EqualFold(own, role) })
}

// IsOperator reports whether the user may start a scavenge or shut the server down.
func (u *User) IsOperator() bool { return u.IsAdmin() || u.hasRole(RoleOps) }

// hasAnyRole reports whether the user has any of the listed roles. It is always true for an administrator, and for a
// list with the role that stands for everybody.
func (u *User) hasAnyRole(list []string) bool {
	return slices.Contains(list, roleAll) || u.IsAdmin() || slices.ContainsFunc(list, u.hasRole)
}
