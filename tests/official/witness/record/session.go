// Package record makes gRPC calls to an event store and records the responses.
package record

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// Server says where the server is and how long to wait for it.
type Server struct {
	Addr, User, Password string
	TLS                  bool
	Quiet                time.Duration // a stream silent for so long has said what it had to say
	CallTimeout          time.Duration // the longest wait for a call or an expected message
	// Settle is a pause before each call and each later request. In virtual time it lets the server finish its work.
	Settle time.Duration
	// Dial connects to the server. The default is the network of the operating system.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// CheckLoopback refuses every address that is not on this machine: the scenarios
// write, delete and restart things.
func CheckLoopback(addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
		return fmt.Errorf("%s is not a loopback address; forward a port of this machine to the server", addr)
	}
	return nil
}

// A Session is one scenario's connection and its transcript. Notes, Anonymous and the
// like return a changed copy that writes to the same transcript.
type Session struct {
	server Server
	conn   *grpc.ClientConn
	ctx    context.Context //nolint:containedctx // the context of one scenario
	log    *transcript
	header metadata.MD
	notes  string
	own    bool
	limit  time.Duration
}

// Start opens a session. Once ctx is done, every call in it ends.
func Start(ctx context.Context, server Server) (*Session, error) {
	if err := CheckLoopback(server.Addr); err != nil {
		return nil, err
	}
	creds := insecure.NewCredentials()
	if server.TLS {
		// A test server on this machine has a certificate that nobody has signed.
		creds = credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}) // #nosec G402 -- only loopback addresses get here
	}
	if server.Dial == nil {
		server.Dial = new(net.Dialer).DialContext
	}
	conn, err := grpc.NewClient("passthrough:///"+server.Addr,
		grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return server.Dial(ctx, "tcp", addr) }),
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableRetry(),
		grpc.WithInitialWindowSize(1<<16), // fixed, so that a slow reader holds the server up
		grpc.WithInitialConnWindowSize(1<<20),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20)))
	if err != nil {
		return nil, err
	}
	s := &Session{server: server, conn: conn, ctx: ctx, log: newTranscript(server.Addr), limit: server.CallTimeout}
	return s.As(server.User, server.Password), nil
}

// Close ends the connection.
func (s *Session) Close() { _ = s.conn.Close() }

// Name makes a name that no other scenario and no other run has. Transcripts show it as given.
func (s *Session) Name(name string) string { return s.log.tag + name }

// Note adds a remark to the calls made with the copy.
func (s *Session) Note(format string, args ...any) *Session {
	c := *s
	if c.notes != "" {
		c.notes += "; "
	}
	c.notes += fmt.Sprintf(format, args...)
	return &c
}

// As makes calls as another user.
func (s *Session) As(user, password string) *Session {
	basic := "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
	return s.Header("authorization", basic)
}

// Anonymous makes calls without credentials.
func (s *Session) Anonymous() *Session {
	c := s.Note("anonymous")
	c.header = s.header.Copy()
	c.header.Delete("authorization")
	return c
}

// Header sends a header along.
func (s *Session) Header(key, value string) *Session {
	c := *s
	c.header = s.header.Copy()
	if c.header == nil {
		c.header = metadata.MD{}
	}
	c.header.Set(key, value)
	return &c
}

// Within gives calls another deadline.
func (s *Session) Within(limit time.Duration) *Session {
	c := *s
	c.limit = limit
	return &c
}

// Own leaves out of the answers what belongs to others: the server's own events,
// other scenarios' users, groups and projections.
func (s *Session) Own() *Session {
	c := s.Note("others' left out")
	c.own = true
	return c
}

// Pause lets the server do what it does in its own time.
func (s *Session) Pause(d time.Duration) {
	select {
	case <-time.After(min(d, s.server.CallTimeout)):
	case <-s.ctx.Done():
	}
}

// Call sends the requests, reads the answer to its end and returns the responses.
// Requests are in protobuf's text format.
func (s *Session) Call(method string, requests ...string) []proto.Message {
	s.Pause(s.server.Settle)
	ctx, cancel := context.WithTimeout(s.ctx, s.limit)
	defer cancel()
	c := s.open(ctx, cancel, method, requests)
	c.CloseSend()
	for c.err == nil {
		c.got(c.receive())
	}
	c.finish()
	return c.step.responses
}

// Until repeats a call, once a while, until done says that the answer will do, and writes
// down the last one only.
func (s *Session) Until(done func([]proto.Message) bool, method, request string) []proto.Message {
	for end := time.Now().Add(s.limit); ; s.Pause(200 * time.Millisecond) {
		responses := s.Call(method, request)
		if done(responses) || time.Now().After(end) || s.ctx.Err() != nil {
			return responses
		}
		s.log.steps = s.log.steps[:len(s.log.steps)-1]
	}
}

// Open starts a call that stays open. It has no deadline of its own.
func (s *Session) Open(method string, requests ...string) *Stream {
	s.Pause(s.server.Settle)
	ctx, cancel := context.WithCancel(s.ctx)
	return s.open(ctx, cancel, method, requests)
}

// Lines returns the transcript, normalised, as JSON Lines.
func (s *Session) Lines() ([]byte, error) { return s.log.lines() }

// Fail writes down that the scenario itself broke off.
func (s *Session) Fail(reason any) {
	s.log.add(&step{call: "scenario", note: fmt.Sprint("broke off: ", reason)})
}

// Codes counts the calls by how they ended.
func (s *Session) Codes() map[string]int {
	codes := map[string]int{}
	for _, step := range s.log.steps {
		codes[step.code]++
	}
	return codes
}
