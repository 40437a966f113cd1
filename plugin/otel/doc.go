// Package eventstoreotel instruments package eventstore with OpenTelemetry. It records a span and metrics for each
// client call, propagates the trace context in event metadata, and starts spans for event handlers.
//
// Create a [Telemetry] and install it as a hook:
//
//	otel.SetTextMapPropagator(propagation.TraceContext{})
//	telemetry := eventstoreotel.New()
//	client, err := eventstore.Connect(ctx, connString, eventstore.WithHooks(telemetry))
//
// To follow a trace from the writer of an event to its consumers, call [Telemetry.Inject] when you append, and wrap
// your handlers with [Telemetry.Handler] or [Telemetry.MessageHandler]. [Telemetry.Observe],
// [Telemetry.ObserveListener] and [Telemetry.ObserveSaga] export the statistics of a client, a listener and a saga.
//
// The file alerts.yml in this module has rules for Prometheus, which docs/how-to/observability.md in the repository
// explains. In names, attributes and the texts of errors, a question mark replaces bytes that are not UTF-8, because
// OTLP cannot carry them.
//
// # Metrics of a client
//
// Once the hook is installed, the client records the following metrics, each shown with its type, unit and attributes.
// "server" stands for server.address and server.port. The stream is not an attribute, because that would create a time
// series for every stream.
//
//	db.client.operation.duration             histogram  s             db.system.name, db.operation.name, server,
//	                                                                  error.type
//	eventstoredb.client.dial.duration        histogram  s             server, error.type
//	eventstoredb.client.heartbeat.duration   histogram  s             server
//	eventstoredb.client.retries              counter    {retry}       db.operation.name, error.type
//	eventstoredb.client.connection.opened    counter    {connection}  server
//	eventstoredb.client.connection.lost      counter    {connection}  server, error.type
//	eventstoredb.client.late_frames          counter    {frame}       server
//
// [Telemetry.Observe] adds these:
//
//	eventstoredb.client.connection.count        up-down counter  {connection}  1 while connected, otherwise 0
//	eventstoredb.client.connection.reconnects   counter          {connection}  connections after the first
//	eventstoredb.client.operation.in_flight     up-down counter  {operation}   operations in flight
//	eventstoredb.client.operation.queued        up-down counter  {operation}   calls that wait for a connection, or
//	                                                                           because too many are in flight
//	eventstoredb.client.append.in_flight_size   up-down counter  By            the size of the appends in flight
//	eventstoredb.client.io                      counter          By            bytes sent and received, by
//	                                                                           network.io.direction
//
// Over gRPC there are no heartbeat durations, and the byte counts are those of the requests and replies before they
// are translated for the network.
//
// # Metrics of a listener
//
// [Telemetry.ObserveListener] exports these, with the listener's name in the attribute eventstoredb.listener.name:
//
//	eventstoredb.listener.state              up-down counter  {listener}  1 for the current state, 0 for the others
//	eventstoredb.listener.lag                up-down counter  {event}     events that are not handled yet
//	eventstoredb.listener.behind             gauge            s           the age of the oldest unhandled event
//	eventstoredb.listener.progress           gauge            1           the handled part of the stream, from 0 to 1
//	eventstoredb.listener.held.keys          up-down counter  {key}       keys that RetryThenHold holds
//	eventstoredb.listener.held.events        up-down counter  {event}     their events
//	eventstoredb.listener.held.by_key        up-down counter  {event}     the same, with a series for each key
//	eventstoredb.listener.handled            counter          {event}     events handled
//	eventstoredb.listener.failures           counter          {failure}   failed calls to the handler or the store
//	eventstoredb.listener.given_up           counter          {event}     events that were skipped or parked
//	eventstoredb.listener.problem.duration   gauge            s           how long the current problem has lasted
//
// The attribute eventstoredb.listener.state names the state, such as following, and eventstoredb.listener.key names a
// held key. The metric lag is omitted while it is unknown, for example when the listener is stopped. The metric behind
// is 0 when the listener has caught up, and also grows while the server cannot be reached. The metric problem.duration
// is 0 if the listener has no problem or is a healthy standby.
//
// # Metrics of a saga
//
// [Telemetry.ObserveSaga] exports the metrics of the saga's listeners, and these for each deadline, with a name such as
// settlement/lot/due in the attribute eventstoredb.deadline.name:
//
//	eventstoredb.deadline.open      gauge  {deadline}  aggregates whose deadline has not been decided yet
//	eventstoredb.deadline.overdue   gauge  {deadline}  those of them that have been due for more than a second
//	eventstoredb.deadline.failing   gauge  {deadline}  those of the overdue ones that have failed or had to wait
//
// Each instance of a service counts all deadlines, so take the maximum over the instances, and not the sum. These
// metrics are omitted while the saga is not running.
//
// # Spans of calls
//
// A call is one request to the server and its reply. A read makes one call per page, and a call that is retried keeps
// its span. The span is named after the command of the TCP protocol, such as WriteEvents, even over gRPC. The
// db.kurrentdb attributes match those of the official clients.
//
//	db.system.name                            eventstoredb
//	db.operation.name                         the command, such as WriteEvents
//	db.collection.name, db.kurrentdb.stream   the stream, if the command has one
//	server.address, server.port               the server that the call was last sent to
//	db.eventstoredb.attempts                  how many times the call was sent
//	db.eventstoredb.request.size              in bytes; for an append, the data, metadata and types of its events
//	db.eventstoredb.response.size             in bytes
//	error.type                                the kind of error
//
// A call fails if it gets no reply, if the server rejects the credentials, or if the reply is BadRequest. Its span then
// has the status Error and a span event with the message. error.type is derived from the name of the client's error,
// such as connection_lost for ErrConnectionLost. It is canceled or deadline_exceeded if the context was done, and the
// Go type name for any other error. Regular replies, such as ErrWrongExpectedVersion, ErrStreamNotFound and
// ErrAccessDenied, are not failures.
//
// There are no spans for calls that the client rejects before sending them, for waiting because of WithMaxInFlight, or
// for live events. The timer-driven calls of listeners and read sides, such as renewing a lease, appear only in the
// metrics, because each would start a trace of its own.
//
// The span of an AppendAsync ends when the reply arrives, but is exported only when Wait returns the outcome, and its
// duration metric runs until then. A page that was read ahead is reported when the loop reaches it or exits, with
// context.Canceled if it has not arrived by then.
//
// # Spans of handlers
//
// The span is named "process" and the event type, or only "process" for a batch. It has the status Error if the handler
// returns an error, including a [persistent.NackError]. The span of a batch always uses links, even with
// [WithRemoteParent], and the OpenTelemetry SDK keeps 128 of them unless you raise its limit.
//
//	messaging.system                                      eventstoredb
//	messaging.operation.name, messaging.operation.type    process
//	messaging.destination.name, db.kurrentdb.stream       the stream that was read; for a link, the link's stream
//	messaging.message.id, db.kurrentdb.event.id           the event ID
//	messaging.batch.message_count                         the number of events in a batch
//	db.eventstoredb.event.type, db.kurrentdb.event.type   the event type
//	db.eventstoredb.event.number                          the number of the event or link in that stream
//	db.eventstoredb.message.retries                       earlier deliveries; only with MessageHandler
//	db.eventstoredb.message.nack                          the action of a NackError
//	error.type                                            as for calls, or panic
//
// # Trace context in metadata
//
// [Telemetry.Inject] replaces any older trace context. The propagators write the keys traceparent, tracestate and
// baggage. Metadata that starts with a byte order mark does not count as a JSON object. [Telemetry.Extract] also
// accepts the IDs of the Python client, which have a 0x prefix and no leading zeros.
package eventstoreotel
