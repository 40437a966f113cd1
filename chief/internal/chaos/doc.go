// Package chaos tests package chief by killing its processes while clients are using them.
package chaos
