package messages

import "github.com/goeventstore/eventstore/messages/pb"

// OperationResult is the result of a write, a delete or a transaction. After one of the three timeouts, the events may
// or may not be stored.
type OperationResult = pb.OperationResult

// ReadEventResult is the result of reading one event.
type ReadEventResult = pb.ReadEventCompleted_ReadEventResult

// ReadStreamResult is the result of reading a page of a stream. Servers do not send NotModified over TCP.
type ReadStreamResult = pb.ReadStreamEventsCompleted_ReadStreamResult

// ReadAllResult is the result of reading a page of all streams. Servers do not send NotModified over TCP.
type ReadAllResult = pb.ReadAllEventsCompleted_ReadAllResult

// The results, with shorter names than the generated ones.
const (
	Success              = pb.OperationResult_Success
	PrepareTimeout       = pb.OperationResult_PrepareTimeout
	CommitTimeout        = pb.OperationResult_CommitTimeout
	ForwardTimeout       = pb.OperationResult_ForwardTimeout
	WrongExpectedVersion = pb.OperationResult_WrongExpectedVersion
	StreamDeleted        = pb.OperationResult_StreamDeleted
	InvalidTransaction   = pb.OperationResult_InvalidTransaction
	AccessDenied         = pb.OperationResult_AccessDenied

	ReadEventSuccess       = pb.ReadEventCompleted_Success
	ReadEventNotFound      = pb.ReadEventCompleted_NotFound
	ReadEventNoStream      = pb.ReadEventCompleted_NoStream
	ReadEventStreamDeleted = pb.ReadEventCompleted_StreamDeleted
	ReadEventError         = pb.ReadEventCompleted_Error
	ReadEventAccessDenied  = pb.ReadEventCompleted_AccessDenied

	ReadStreamSuccess       = pb.ReadStreamEventsCompleted_Success
	ReadStreamNoStream      = pb.ReadStreamEventsCompleted_NoStream
	ReadStreamStreamDeleted = pb.ReadStreamEventsCompleted_StreamDeleted
	ReadStreamNotModified   = pb.ReadStreamEventsCompleted_NotModified
	ReadStreamError         = pb.ReadStreamEventsCompleted_Error
	ReadStreamAccessDenied  = pb.ReadStreamEventsCompleted_AccessDenied

	ReadAllSuccess      = pb.ReadAllEventsCompleted_Success
	ReadAllNotModified  = pb.ReadAllEventsCompleted_NotModified
	ReadAllError        = pb.ReadAllEventsCompleted_Error
	ReadAllAccessDenied = pb.ReadAllEventsCompleted_AccessDenied
)

// Special event numbers.
const (
	// DeletedNumber is the number of a tombstone, which is the last event of a hard-deleted stream.
	DeletedNumber int64 = 1<<63 - 1
	// DeletedNumber32 is the number of a tombstone on a connection with 32-bit event numbers, which is one to a server
	// before 3.9.4 or from a client that does not send IdentifyClient.
	DeletedNumber32 int64 = 1<<31 - 1
	// FailedNumber is sent instead of an event number when a write has failed.
	FailedNumber int64 = -1 << 31
)
