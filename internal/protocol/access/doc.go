// Package access decides who may read, write and delete a stream. Control.Allowed is the one place where the server
// checks a right.
//
// A right comes from the access list ($acl) in the metadata of the stream, else from the default lists in the stream
// $settings, else from the built-in defaults: everybody has all rights on the streams of users, and administrators have
// them on system streams, whose names begin with $.
package access
