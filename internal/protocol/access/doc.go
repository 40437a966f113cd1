// Package access decides who may read, write and delete a stream. Control.Allowed is the only place where the embedded
// server checks a permission.
//
// A permission comes from the ACL ($acl) in the stream's metadata, or else from the default ACLs in the stream
// $settings, or else from the built-in defaults. These grant everybody all permissions on user streams, and restrict
// system streams, whose names begin with $, to administrators.
package access
