// Package store stores a server's log: all records in position order, and the streams that they belong to.
//
// It supports one writer and any number of readers, none of which block each other. Because the log is append-only, a
// reader that asks for the records up to a position always sees the same ones. The exception is a scavenge, which
// removes records that a reader of an older position would have seen.
package store

import (
	"errors"
	"fmt"
	"math"

	"github.com/google/uuid"
)

// DeletedNumber is the event number of a tombstone, which is the last record of a hard-deleted stream.
const DeletedNumber int64 = math.MaxInt64

// Staged is a special read position that also shows records that are staged but not yet committed. Only the writer may
// use it.
const Staged int64 = math.MaxInt64

// ErrOrder means that a record's position or event number does not follow the previous record of its log or stream.
var ErrOrder = errors.New("record out of order")

// Kind is the kind of a record.
type Kind uint8

const (
	// Event is an event of a stream.
	Event Kind = iota
	// EmptyCommit is the commit of a transaction without events. It only occupies a position.
	EmptyCommit
	// Pending is a part of a transaction, such as its start or an event, at the position where it was written. It does
	// not advance Tip.Commit. Committing the transaction adds its events again, as Event records. The epoch record of a
	// standalone server is also Pending.
	Pending
	// EmptyWrite is a write without events. It counts for the end of the log that reads report, but not for
	// subscriptions.
	EmptyWrite
)

// Record is a record of the log. It never changes once it is staged. Readers share it and the memory that it refers to.
type Record struct {
	Kind    Kind
	Stream  string
	Number  int64 // the event number: from 0 without gaps, or DeletedNumber
	ID      uuid.UUID
	Type    string
	Commit  int64  // the position of the commit that the record belongs to
	Prepare int64  // the record's own position, which differs from Commit only for events of a transaction
	Created int64  // in .NET ticks
	Encoded []byte // the EventRecord message as clients get it; nil if the record is not an event
}

// Position returns the position of the record.
func (r *Record) Position() Position { return Position{r.Commit, r.Prepare} }

// Position is a position in the log, which is ordered by Commit and then by Prepare. For each position that the log
// uses there is a record with this Commit. For an event of a transaction, that record is Pending.
type Position struct{ Commit, Prepare int64 }

// String returns the position as clients print it, such as C:100/P:100.
func (p Position) String() string { return fmt.Sprintf("C:%d/P:%d", p.Commit, p.Prepare) }

// Before reports whether p comes before q.
func (p Position) Before(q Position) bool {
	return p.Commit < q.Commit || (p.Commit == q.Commit && p.Prepare < q.Prepare)
}

// Next returns the first position after the record at p.
func (p Position) Next() Position { return Position{p.Commit, p.Prepare + 1} }

// Tip is the end of the log.
type Tip struct {
	Commit int64 // the position of the last commit, -1 if there is none
	End    int64 // the position of the next record; between Commit and End there are only Pending records
}

// Head is the state of a stream.
type Head struct {
	Last       int64 // the last event number, -1 if there is none; a tombstone does not count
	Tombstoned bool  // the stream is hard-deleted and gets no more events
	Meta       int64 // the last event number of the metastream, -1 if there is none
}

// Store is the log. Any goroutine may call its methods, except where a method is marked as for the writer only.
//
// The argument at is the highest Commit position that the caller wants to see, usually Tip.Commit. To see Pending
// records too, pass Tip.End-1. A callback must not call the writer's methods. It may keep the records that it receives.
type Store interface {
	// Tip returns the end of the committed log.
	Tip() Tip
	// Head returns the state of a stream, which does not have to exist.
	Head(stream string, at int64) (Head, error)
	// Events calls yield for the events of a stream with the numbers first to last, until yield returns false. Missing
	// numbers are skipped. A tombstone has the number DeletedNumber.
	Events(stream string, first, last, at int64, yield func(*Record) bool) error
	// EventsBackward calls yield for the events of a stream from last down to first, until yield returns false.
	EventsBackward(stream string, first, last, at int64, yield func(*Record) bool) error
	// Log calls yield for the records from a position on, in the order of the log, until yield returns false.
	Log(from Position, at int64, yield func(*Record) bool) error
	// LogBackward calls yield for the records before a position, the last one first, until yield returns false.
	LogBackward(before Position, at int64, yield func(*Record) bool) error

	// Stage adds records to the end of the log. end is the position after the last of them. Readers see them after
	// Commit. The records are copied, but the memory that they refer to must not change any more. For the writer only.
	Stage(end int64, records ...Record) error
	// Commit makes all staged records visible and durable. After an error, call Rollback. For the writer only.
	Commit() error
	// Rollback removes the staged records, also after an error of Stage or Commit. If it fails, the records may or may
	// not be stored, and no more can be staged. Committed records can still be read. For the writer only.
	Rollback() error
	// Scavenge selects the committed records for which drop returns true, and Scavenged.Apply removes them. It calls
	// drop in log order, and stops at the first error. drop must keep the last event of a stream without a tombstone,
	// because the stream's head depends on that event. Any goroutine may call Scavenge, but only one at a time.
	Scavenge(drop func(*Record) (bool, error)) (Scavenged, error)
	// Compact reclaims the disk space of removed records and leaves none of their bytes in a file. It can take as long
	// as copying the log, and aborts when stop is closed. No record is lost if it fails. For the writer only.
	Compact(stop <-chan struct{}) error
	// ScavengedTo returns the Commit position up to which records may have been removed. That is the last Commit
	// examined by the latest scavenge that had something to remove, or -1 if there was none. Salvage raises it to the
	// last Commit of a damaged log.
	ScavengedTo() int64
	// Close releases the resources of the store. No other method may be called during or after Close.
	Close() error
}

// Scavenged holds the records that a Scavenge has selected for removal.
type Scavenged interface {
	// Apply removes a batch of records, small enough not to delay the writer, and reports whether more remain. The
	// caller may stop early. After an error, the records of the batch are still there. For the writer only.
	Apply() (more bool, err error)
}

// MetastreamPrefix is put before the name of a stream to form the name of its metastream.
const MetastreamPrefix = "$$"
