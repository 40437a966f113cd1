// Package users authenticates and manages the server's user accounts. Each user is stored as a stream, $user-LOGIN,
// whose last event holds the password hash and the user's groups, such as $admins.
package users
