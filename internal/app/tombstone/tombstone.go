// Package tombstone names the event that deletes an aggregate.
package tombstone

// Type is the type of that event, and a stored format. Readers look at nothing else of the event, whose data is {}. The
// type begins with $, so that registries and the default filter of $all skip it, also in earlier releases.
const Type = "$aggregateDeleted"
