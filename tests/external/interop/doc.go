// Package interop tests the embedded server with clients that other people have written for the same protocol. It has
// only tests.
//
// The npm package node-eventstore-client needs node and npm. Without them its tests are skipped, or fail in
// CI. The tests install the package once, in the cache directory of the user.
// scenarios.js has the scenarios, and client.js runs them. To run one scenario by hand:
//
//	npm ci
//	node client.js --port 1113 'read pages'
//
// After a change of package.json, run npm install to update package-lock.json. The file .npmrc keeps the names of
// registries out of it.
//
// If GOEVENTSTORE_TEST_TCP has the target of a real server, the scenarios use that server. ".ci/run programs" runs them
// with the embedded server in its own process, with its log on disk.
package interop
