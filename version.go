package eventstore

import "strconv"

// ExpectedVersion is the number of the event that a writer expects to be last in the stream, or one of [Any],
// [NoStream] and [StreamExists]. A write fails with [ErrWrongExpectedVersion] if the stream is in another state, which
// provides optimistic concurrency control.
type ExpectedVersion int64

const (
	// NoStream requires that the stream does not exist or is soft-deleted.
	NoStream ExpectedVersion = -1
	// Any disables the check. The server detects a repeated write by its event IDs for as long as it remembers them. Do
	// not confuse Any with [AllStreams], which is a stream name.
	Any ExpectedVersion = -2
	// StreamExists requires that the stream has events or metadata.
	StreamExists ExpectedVersion = -4
)

// Next returns the checkpoint after the event with this number. It returns [Start] for [NoStream], and [End] for [Any]
// and [StreamExists].
func (v ExpectedVersion) Next() Checkpoint {
	switch {
	case v >= 0:
		return After(int64(v))
	case v == NoStream:
		return Start
	}
	return End
}

// String returns the number, or a description such as "no stream" for the constants.
func (v ExpectedVersion) String() string {
	switch v {
	case NoStream:
		return "no stream"
	case Any:
		return "any"
	case StreamExists:
		return "stream exists"
	}
	return strconv.FormatInt(int64(v), 10)
}

func (v ExpectedVersion) check() error {
	if v >= 0 || v == NoStream || v == Any || v == StreamExists {
		return nil
	}
	return argument("expected version must be an event number, NoStream (-1), Any (-2) or StreamExists (-4), got %d", int64(v))
}
