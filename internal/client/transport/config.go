package transport

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/messages"
)

// Config holds the settings of a transport. Every field that is not marked optional must be set.
type Config struct {
	Target   string           // for the log, without a password
	Addr     string           // for errors of Connect and Shutdown
	Resolver cluster.Resolver // returns the node to dial, and is called before each attempt
	Dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	TLS      *tls.Config        // optional: nil connects without TLS
	LoadTLS  func() *tls.Config // optional: returns the configuration for each connection, instead of TLS
	Name     string             // the server shows it in its statistics
	Logger   *slog.Logger       // from Workers.Logger
	Workers  *Workers           // waits for the goroutines of the transport

	User, Password string                                                       // optional: requests are anonymous without
	Supply         func(ctx context.Context) (user, password string, err error) // optional: replaces User and Password

	GRPC  bool                                      // the nodes speak gRPC, and their addresses are those for HTTP
	Token func(ctx context.Context) (string, error) // optional, for gRPC: returns the token for calls without credentials

	// Translate maps an address that a node advertises to the one to dial. It is optional.
	Translate func(advertised string) (addr string, err error)

	// HideAddr is optional. It returns a replacement for an error whose address may be part of a password, and nil for
	// any other error.
	HideAddr func(err error) error

	Timeout           time.Duration // for one attempt of a call, and for connecting
	HeartbeatInterval time.Duration
	HeartbeatTimeout  time.Duration
	GossipTimeout     time.Duration
	MaxAttempts       int // for a call; 0 for any number
	Backoff           func() backoff.BackOff
	MaxInFlight       int
	MaxInFlightBytes  int
	MaxWaiting        int   // calls that wait for a slot or a connection; -1 for any number
	Batches           *bool // optional: nil lets describeServer decide
	FailFast          bool
	LazyConnect       bool
	ReadOnly          bool
	Authenticate      bool
	Preference        cluster.Preference

	// LeaderCheckInterval is how often a cluster client checks whether its node is still the leader.
	LeaderCheckInterval time.Duration

	// FindStored looks for appends among the last events of their stream, which is the same for all. It returns a Found
	// for each of them, also with an error. hasAll says that none is missing that the server may have stored.
	FindStored func(ctx context.Context, credentials []byte, appends []*Write) (found []Found, hasAll bool, err error)

	Observer Observer
	Errors   Errors
}

// Found says where an append is in its stream.
type Found struct {
	First  int64 // the number of its first event
	Events int   // how many of its events are there, from the first one on. 0 if it was not found
}

// Errors holds constructors for the error types that the caller defines.
type Errors struct {
	// Failed makes the error of a failed operation.
	Failed func(operation string, f Failure) error
	// Refused makes the error for a BadRequest with the message of the server. errors.Is(err, ErrBadRequest) must hold.
	Refused func(message string) error
}

// Failure describes a failed operation.
type Failure struct {
	Addr     string // the server of the last attempt; "" if there was no attempt
	Attempts int
	Unknown  bool // the server may have carried out a change
	Err      error
}

// Observer holds optional hooks that the transport calls. Heartbeat, Retried and Late must not block.
type Observer struct {
	Dialed       func(addr string, took time.Duration, err error)
	Connected    func(addr string)
	Disconnected func(addr string, err error)
	// CallStarted returns the context for the rest of the call. It is set if and only if CallEnded is.
	CallStarted func(ctx context.Context, r messages.Request) context.Context
	CallEnded   func(ctx context.Context, r messages.Request, end CallEnd)
	Heartbeat   func(addr string, roundTrip time.Duration)
	Retried     func(command messages.Command, attempts int, after time.Duration, err error)
	Late        func(addr string, command messages.Command, size int)
}

// CallEnd describes a call that has ended.
type CallEnd struct {
	Addr           string
	Attempts       int
	Sent, Received int // bytes of the bodies
	Took           time.Duration
	Err            error
}
