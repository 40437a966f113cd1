// Package projections implements the system projections. It follows the log and writes links to new events into
// $streams, $ce-CATEGORY, $category-CATEGORY, $et-TYPE and $bc-ID.
package projections
