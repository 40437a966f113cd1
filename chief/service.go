package chief

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/compaction"
	"github.com/goeventstore/eventstore/chief/internal/unary"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

// Config has the settings of a Service. Service and Writer are required.
type Config struct {
	// Service is the first part of the names of all streams. It must not contain "-", so that the projection $by_category of
	// the server can find them.
	Service string
	// Writer decides what commands do.
	Writer Writer
	// Timeout is how long a request may take, with all calls of the writer. It also counts the time that a command waits for
	// earlier ones of the same entity. Default: 5 s.
	Timeout time.Duration

	// MaxWaiting is how many commands of one entity may wait for an earlier one in this process. Further ones fail at once
	// with RESOURCE_EXHAUSTED. Default: 1000.
	MaxWaiting int
	// MaxWaitingBytes limits the commands of all entities, from their arrival until their reply. While they have so many
	// bytes, further ones fail at once with RESOURCE_EXHAUSTED. A command counts with its headers and 8 KiB more. See also
	// Service.ServerOptions. Default: 32 MiB.
	//
	// The states that requests work on have a limit of the same size, but of at least 32 MiB. So do the last revisions of all
	// gRPC subscriptions.
	MaxWaitingBytes int
	// MaxStateBytes is how many bytes a state may have. Together with its event and their metadata, it may have 1000 KiB
	// more. Otherwise the command fails with RESOURCE_EXHAUSTED. A larger state that is already stored can change, but not
	// grow. Default: 3 MiB, so that the messages fit into the 4 MiB that gRPC programs accept by default.
	MaxStateBytes int
	// KeyWindow is for how many events an entity remembers the idempotency key of a command, see IdempotencyKeyHeader. Each
	// event needs about 10 bytes for each key that is remembered. Choose more for an entity that gets hundreds of commands
	// while a client waits before it repeats one. Default: 100.
	KeyWindow int

	// KeepEvents is how many events of an entity are kept, counted from the last one. The state does not need the others, but
	// they are missing in the history, and a command that is sent again gets ALREADY_EXISTS if its events are gone. The limit
	// is written to the metadata of the stream when the entity gets its first event, and can be changed there later by setting
	// MaxCount. The next scavenge of the server frees the space. Default: all.
	//
	// No event is removed that a read side of package readside has not handled or has skipped. This holds for each read side that
	// has ever run, in any process, until ReadSides.Forget. If there are read sides, the limit is in the key chiefKeepEvents
	// instead of $maxCount, the service truncates the streams every 5 s, and the client needs the permission to read $all.
	KeepEvents int64
	// CompactExisting applies KeepEvents to each entity without a limit of its own, also to those that were created without
	// KeepEvents. The service then writes no limit for a new entity, so a change of KeepEvents applies to all of them.
	CompactExisting bool

	// PropagatedHeaders are the names of request headers that the writer gets with each command. RemoteWriter sends them as
	// headers. The writer always gets traceparent, tracestate and baggage, also with events.
	PropagatedHeaders []string
	// PersistedHeaders are the names of request headers that are stored with the events of the command. Everybody who gets
	// the metadata of the event can see them. They match in upper and lower case, and are stored as they are written here.
	PersistedHeaders []string

	// Subscriptions lets gRPC clients follow the events of all entities, with the methods of Chief of State or with the
	// SubscriptionService of package chiefpb. Default: they get UNIMPLEMENTED, as in Chief of State. Service.Subscribe and
	// Service.SubscribeAll always work.
	Subscriptions bool

	// CheckTypes allows only the events in EventTypes and the states in StateTypes. These are full names of messages, such as
	// "bank.v1.AccountOpened". An empty list allows none. Default: all types are allowed.
	CheckTypes             bool
	EventTypes, StateTypes []string
}

// Service processes commands. Its methods are safe for concurrent use.
type Service struct {
	client     *eventstore.Client
	cfg        Config
	eventTypes map[protoreflect.FullName]bool
	stateTypes map[protoreflect.FullName]bool
	engine     *engine.Engine[struct{}] // a command reads its state, so a round has none to pass on
	health     *health.Server
	memory     *memory

	compactor     *compaction.Compactor // nil without Config.KeepEvents
	stopCompactor func()                // waits for its end

	requests sync.WaitGroup

	mu            sync.Mutex // guards what follows, and makes sure that requests.Add is not called after closed is set
	closed        bool
	subscriptions map[string]map[*context.CancelCauseFunc]bool // by their ids. Each function ends one
}

// New returns a service that stores its events with the client. It sends no request, but starts compaction if
// Config.KeepEvents is set. The caller closes the service, and then the client.
func New(client *eventstore.Client, cfg Config) (*Service, error) {
	invalid := func(format string, args ...any) (*Service, error) {
		return nil, fmt.Errorf("%w: chief: %s", eventstore.ErrArgument, fmt.Sprintf(format, args...))
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = 5 * time.Second
	}
	if cfg.MaxWaiting == 0 {
		cfg.MaxWaiting = 1000
	}
	if cfg.KeyWindow == 0 {
		cfg.KeyWindow = 100
	}
	cfg.MaxWaitingBytes = cmp.Or(cfg.MaxWaitingBytes, defaultWaitingBytes)
	cfg.MaxStateBytes = min(cmp.Or(cfg.MaxStateBytes, defaultStateBytes), maxAppend)
	switch {
	case client == nil:
		return invalid("the client is nil")
	case cfg.Writer == nil:
		return invalid("Config.Writer is nil")
	case cfg.Service == "" || strings.Contains(cfg.Service, "-") || strings.HasPrefix(cfg.Service, "$") || !utf8.ValidString(cfg.Service):
		return invalid(`Config.Service must be UTF-8, and must not be empty, contain "-" or begin with "$", got %q`, cfg.Service)
	case cfg.Timeout < 0:
		return invalid("Config.Timeout must not be negative, got %v", cfg.Timeout)
	case cfg.MaxWaiting < 0:
		return invalid("Config.MaxWaiting must not be negative, got %d", cfg.MaxWaiting)
	case cfg.MaxWaitingBytes < 0:
		return invalid("Config.MaxWaitingBytes must not be negative, got %d", cfg.MaxWaitingBytes)
	case cfg.MaxStateBytes < 0:
		return invalid("Config.MaxStateBytes must not be negative, got %d", cfg.MaxStateBytes)
	case cfg.KeepEvents < 0:
		return invalid("Config.KeepEvents must not be negative, got %d", cfg.KeepEvents)
	case cfg.KeyWindow < 0 || cfg.KeyWindow > 10_000:
		return invalid("Config.KeyWindow must be from 1 to 10000, got %d", cfg.KeyWindow)
	case !cfg.CheckTypes && len(cfg.EventTypes)+len(cfg.StateTypes) > 0:
		return invalid("Config.EventTypes and Config.StateTypes have no effect: set Config.CheckTypes too")
	}
	for _, names := range []*[]string{&cfg.PropagatedHeaders, &cfg.PersistedHeaders} {
		var err error
		if *names, err = headerNames(*names); err != nil {
			return invalid("%v", err)
		}
	}
	s := &Service{
		client: client, cfg: cfg, eventTypes: typeSet(cfg.EventTypes), stateTypes: typeSet(cfg.StateTypes), health: health.NewServer(),
		subscriptions: make(map[string]map[*context.CancelCauseFunc]bool), memory: newMemory(cfg.MaxWaitingBytes),
		engine: &engine.Engine[struct{}]{
			Streams: engine.NewStreams(engine.OnServer(client)), Alone: true, MaxWaiting: cfg.MaxWaiting,
			Full: func(waiting int) error {
				return failure(codes.ResourceExhausted, ReasonNotStored, fmt.Sprintf("%d commands of the entity wait already, which is the limit", waiting))
			},
		},
	}
	names := []string{serviceName, chiefpb.HistoryService_ServiceDesc.ServiceName}
	if cfg.Subscriptions {
		names = append(names, chiefpb.SubscriptionService_ServiceDesc.ServiceName)
	}
	for _, name := range names {
		s.health.SetServingStatus(name, grpc_health_v1.HealthCheckResponse_SERVING)
	}
	if cfg.KeepEvents > 0 {
		s.compactor = compaction.New(client, cfg.Service, cfg.KeepEvents, cfg.CompactExisting)
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() { s.compactor.Run(ctx) })
		s.stopCompactor = func() { cancel(); running.Wait() }
	}
	return s, nil
}

func typeSet(names []string) map[protoreflect.FullName]bool {
	set := make(map[protoreflect.FullName]bool, len(names))
	for _, name := range names {
		set[protoreflect.FullName(name)] = true
	}
	return set
}

var errClosed = failure(codes.Unavailable, ReasonNotStored, "the service is closed")

// Close waits for the requests in progress, which takes at most Config.Timeout. New requests fail with UNAVAILABLE. So
// do subscriptions, for which Close does not wait, because a client can be slow.
func (s *Service) Close() error {
	s.mu.Lock()
	s.closed = true
	for _, withID := range s.subscriptions {
		for end := range withID {
			(*end)(errClosed)
		}
	}
	s.mu.Unlock()
	s.health.Shutdown()
	if s.compactor != nil {
		s.stopCompactor()
	}
	s.requests.Wait()
	return nil
}

const serviceName = "chief_of_state.v1.ChiefOfStateService"

// Register adds the ChiefOfStateService to a gRPC server, and the HistoryService of package chiefpb. With
// Config.Subscriptions it also adds the SubscriptionService.
//
// It also adds the health service and reflection of gRPC, unless the server has them. If you have your own ones, register
// them first: gRPC ends the program when a service is registered twice. This health service says SERVING until Close. The
// reflection lets tools such as grpcurl call the services, also in a program without generated code of chief_of_state.v1.
func (s *Service) Register(server grpc.ServiceRegistrar) {
	original := &grpc.ServiceDesc{
		ServiceName: serviceName,
		HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{
			method(s, serviceName, "ProcessCommand", s.processCommand),
			method(s, serviceName, "GetState", s.getState),
		},
	}
	s.addSubscriptionMethods(original)
	server.RegisterService(original, s)
	history := chiefpb.HistoryService_ServiceDesc
	history.HandlerType = (*any)(nil)
	history.Methods = []grpc.MethodDesc{
		method(s, history.ServiceName, "GetRevision", s.getRevision),
		method(s, history.ServiceName, "ListRevisions", s.listRevisions),
	}
	server.RegisterService(&history, s)
	if s.cfg.Subscriptions {
		chiefpb.RegisterSubscriptionServiceServer(server, subscriptionServer{service: s})
	}
	s.registerTools(server)
}

// request is a request with its entity.
type request interface{ GetEntityId() string }

// method describes a method of a service.
func method[Q any, R any, P interface {
	*Q
	request
}](s *Service, service, name string, do func(context.Context, P) (R, error)) grpc.MethodDesc {
	return withStatusTrailer(unary.Method(service, name, func(ctx context.Context, in *Q) (R, error) {
		out, err := serve(ctx, s, P(in), do)
		if err != nil {
			err = statusError(err)
		}
		return out, err
	}))
}

// longestID is the longest entity id, in characters. It is that of Chief of State.
const longestID = 255

// checkID checks the id of an entity or of a subscription.
func checkID(of, id string) error {
	if id == "" {
		return status.Errorf(codes.InvalidArgument, "empty %s ID", of)
	}
	if !utf8.ValidString(id) {
		return status.Errorf(codes.InvalidArgument, "the %s ID is not UTF-8", of)
	}
	if n := utf8.RuneCountInString(id); n > longestID {
		return status.Errorf(codes.InvalidArgument, "the %s ID has %d characters, at most %d are allowed", of, n, longestID)
	}
	return nil
}

// serve checks what all requests have in common, and limits their time.
func serve[P request, R any](ctx context.Context, s *Service, in P, do func(context.Context, P) (R, error)) (out R, err error) {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return out, errClosed
	}
	s.requests.Add(1)
	s.mu.Unlock()
	defer s.requests.Done()
	if err := checkID("entity", in.GetEntityId()); err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	return do(ctx, in)
}

func (s *Service) getState(ctx context.Context, r *chiefpb.GetStateRequest) (*chiefpb.GetStateResponse, error) {
	e, err := s.load(ctx, r.GetEntityId())
	if err != nil {
		return nil, err
	}
	if e.meta.GetRevisionNumber() == 0 {
		return nil, status.Error(codes.NotFound, "the entity has no state")
	}
	return &chiefpb.GetStateResponse{State: e.state, Meta: e.meta}, nil
}
