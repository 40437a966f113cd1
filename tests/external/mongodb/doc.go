// Package mongodb runs the code of docs/how-to/other-databases.md on a replica set of MongoDB. Its tests need Linux and mongod in
// PATH, and run only in the full lane.
package mongodb
