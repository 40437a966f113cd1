package eventstoreotel

import (
	"context"
	"errors"
	"net"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"

	"github.com/goeventstore/eventstore"
)

// system identifies the database product in spans and metrics. It matches what the official clients reported before the
// product was renamed KurrentDB.
const system = "eventstoredb"

var (
	dbSystem        = semconv.DBSystemNameKey.String(system)
	messagingSystem = semconv.MessagingSystemKey.String(system)
)

// The official clients set these attributes. Our spans set them too, so that one query finds the spans of all clients.
const (
	officialStreamKey    = attribute.Key("db.kurrentdb.stream")
	officialEventIDKey   = attribute.Key("db.kurrentdb.event.id")
	officialEventTypeKey = attribute.Key("db.kurrentdb.event.type")
)

// Attributes for which OpenTelemetry has no name.
const (
	attemptsKey    = attribute.Key("db.eventstoredb.attempts")
	sentKey        = attribute.Key("db.eventstoredb.request.size")
	receivedKey    = attribute.Key("db.eventstoredb.response.size")
	eventTypeKey   = attribute.Key("db.eventstoredb.event.type")
	eventNumberKey = attribute.Key("db.eventstoredb.event.number")
	retriesKey     = attribute.Key("db.eventstoredb.message.retries")
	nackKey        = attribute.Key("db.eventstoredb.message.nack")
	listenerKey    = attribute.Key("eventstoredb.listener.name")
	stateKey       = attribute.Key("eventstoredb.listener.state")
	heldKey        = attribute.Key("eventstoredb.listener.key")
	deadlineKey    = attribute.Key("eventstoredb.deadline.name")
)

// serverOf converts host:port to the attributes server.address and server.port. It returns nil for "".
func serverOf(addr string) []attribute.KeyValue {
	if addr == "" {
		return nil
	}

	addr = validText(addr)
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return []attribute.KeyValue{semconv.ServerAddress(addr)}
	}
	n, err := strconv.Atoi(port)
	if err != nil {
		return []attribute.KeyValue{semconv.ServerAddress(host)}
	}
	return []attribute.KeyValue{semconv.ServerAddress(host), semconv.ServerPort(n)}
}

// errorTypes gives the errors of package eventstore short names, for the OpenTelemetry attribute error.type.
var errorTypes = []struct {
	err  error
	name string
}{
	// The first entry that matches an error wins, so list a cause before the errors that wrap it.
	{context.Canceled, "canceled"},
	{context.DeadlineExceeded, "deadline_exceeded"},
	{eventstore.ErrArgument, "argument"},
	{eventstore.ErrWrongExpectedVersion, "wrong_expected_version"},
	{eventstore.ErrStreamNotFound, "stream_not_found"},
	{eventstore.ErrStreamDeleted, "stream_deleted"},
	{eventstore.ErrEventNotFound, "event_not_found"},
	{eventstore.ErrHistoryChanged, "history_changed"},
	{eventstore.ErrInvalidTransaction, "invalid_transaction"},
	{eventstore.ErrMetadata, "metadata"},
	{eventstore.ErrScavengeInProgress, "scavenge_in_progress"},
	{eventstore.ErrClosed, "closed"},
	{eventstore.ErrReadOnly, "read_only"},
	{eventstore.ErrNotAuthenticated, "not_authenticated"},
	{eventstore.ErrAccessDenied, "access_denied"},
	{eventstore.ErrRefused, "refused"},
	{eventstore.ErrQueueFull, "queue_full"},
	{eventstore.ErrOverflow, "overflow"},
	{eventstore.ErrTooLarge, "too_large"},
	{eventstore.ErrTimeout, "timeout"},
	{eventstore.ErrNotReady, "not_ready"},
	{eventstore.ErrBusy, "busy"},
	{eventstore.ErrNotLeader, "not_leader"},
	{eventstore.ErrServerReadOnly, "server_read_only"},
	{eventstore.ErrProtocol, "protocol"},
	{eventstore.ErrDisconnected, "disconnected"}, // must precede ErrConnectionLost, which it also matches
	{eventstore.ErrConnectionLost, "connection_lost"},
	{eventstore.ErrRetriesExhausted, "retries_exhausted"},
}

// errorType returns the attribute error.type of an error: its name in errorTypes, or else its Go type.
func errorType(err error) attribute.KeyValue {
	for _, t := range errorTypes {
		if errors.Is(err, t.err) {
			return semconv.ErrorTypeKey.String(t.name)
		}
	}
	// The name may come from the error's own ErrorType method, so it could be invalid UTF-8.
	return validAttribute(semconv.ErrorType(err))
}
