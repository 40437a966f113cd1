// Package tombstone names the event that deletes an aggregate.
package tombstone

// Type is the type of that event, which has no data of its own. It is a stored format. It begins with $, so that
// registries and the default filter of $all pass it, also in earlier releases.
const Type = "$aggregateDeleted"
