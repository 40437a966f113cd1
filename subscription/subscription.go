package subscription

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/eventcopy"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/resubscribe"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Config says which stream to follow, and where to begin. The zero value of each field but Stream is usable.
type Config struct {
	// Stream is the stream to follow. It must not be empty. eventstore.AllStreams follows all streams, which needs the
	// right to read $all.
	Stream string
	// From is where the subscription begins: Start, End (only new events), or At or After an event number. For
	// AllStreams it is AtPosition or AfterPosition instead of an event number. Default: Start.
	From eventstore.Checkpoint
	// Where picks the events to deliver, for example eventstore.StreamPrefix("account-"). Default: all events.
	//
	// With AllStreams the server applies the filter. Servers before 20.6 cannot do that. Then, and when Stream is a
	// single stream, the client receives all events and drops those that the filter does not pick. In AllStreams the
	// filter is applied to a link itself, in a single stream to the event that the link points to.
	//
	// The checkpoint also advances over events that are not picked, so that a later subscription does not read them
	// again.
	Where eventstore.Filter
	// RawLinks delivers links as they are. Default: a link is delivered with the event that it points to.
	RawLinks bool
	// Borrowed avoids copying new events. An event is then valid only until the next Recv, as with bufio.Scanner.Bytes.
	// Clone makes a copy to keep.
	Borrowed bool
	// Buffer is how many new events may wait for Recv. When more arrive, or more than 8 MiB, the subscription reads
	// them from the stream later. Default: 4096.
	Buffer int
	// PageSize is how many events one read requests, 1 to eventstore.MaxPageSize. Default: 500, more while the
	// subscription catches up quickly, and fewer if the events are large.
	PageSize int
	// OnNotice is called when the subscription changes its state, in order and between events. It is called by Recv,
	// also while Recv waits.
	OnNotice func(Notice)
	// CallOptions are used for each request of the subscription.
	CallOptions []eventstore.CallOption

	// Filter is a pointer to what Where takes by value. Only one of the two may be set.
	//
	// Deprecated: use Where.
	Filter *eventstore.Filter
	// Call has options that are applied before CallOptions.
	//
	// Deprecated: use CallOptions.
	Call []eventstore.CallOption
}

const (
	defaultBuffer = 4096
	bufferBytes   = 8 << 20 // of new events that wait for Recv
)

// Subscription delivers the events of a stream. Recv and Events are for one goroutine at a time. The other methods are
// safe for concurrent use.
type Subscription struct {
	client *eventstore.Client
	cfg    Config

	all           bool                  // it follows all streams, so that checkpoints are positions
	filter        *eventstore.Filter    // of the configuration; nil picks all events
	serverFilter  *pb.Filter            // filter for the server; nil without a filter, and for a single stream
	serverFilters bool                  // the server applies the filter
	clientFilters bool                  // the client drops the events that filter does not pick
	confirmed     eventstore.Checkpoint // where the stream ended when the server confirmed
	wasConfirmed  bool                  // the server has confirmed before

	next    eventstore.Checkpoint      // where the next page begins
	events  []eventstore.ResolvedEvent // of the last page, which are not delivered yet
	pageEnd eventstore.Checkpoint      // the checkpoint after these events
	pages   pages

	backlog        int  // how many new events Recv must take before the subscription is live
	live           bool // NoticeCaughtUp was reported, and not NoticeFellBehind since
	absent         Kind // NoticeNoStream or NoticeSoftDeleted when that was reported last, or else present
	pastEnd        bool // NoticeBeyond was reported: the checkpoint is after the end of the stream
	pastEndChecked bool // pastEnd was checked since the server confirmed
	rechecked      bool // the pages contradicted the confirmation, and the subscription has read once more

	// A checkpoint is provisional when no event has shown it, only a confirmation. See useExchange.
	provisional       bool
	beforeProvisional eventstore.Checkpoint // the checkpoint before it became provisional

	trail    *history.Trail
	rewinds  bool         // the trail is that of the caller of Open; see history.WithTrail
	reported history.Mark // NoticeBeyond has said that the history before this mark has changed

	retries  pause.Retries
	trouble  resubscribe.Trouble
	retrying bool              // NoticeRetrying was reported, and no request has succeeded since
	reminder throttle.Reminder // of the errors after which the subscription tries again
	names    messages.Names
	cloner   eventcopy.Cloner // for copies of new events, whose bytes belong to the exchange
	decoder  eventstore.EventDecoder
	record   messages.ResolvedEvent

	mu       sync.Mutex // guards what follows; only the goroutine of Recv changes state, exchange, from, end and stats
	state    state
	exchange *transport.Exchange
	from     eventstore.Checkpoint // the checkpoint: no event before it is delivered; End until the first confirmation
	end      eventstore.Checkpoint // the end of the stream, as far as the client knows
	err      error                 // why the subscription has ended
	cancel   context.CancelFunc
	closing  bool
	stats    Stats
}

// Open subscribes and returns when the server has confirmed. With From End, every event that is written after Open has
// returned is delivered. Open waits until ctx ends. It returns an error when the stream is hard-deleted or access is
// denied. The stream need not exist yet.
func Open(ctx context.Context, c *eventstore.Client, cfg Config) (*Subscription, error) {
	s := &Subscription{
		client: c, cfg: cfg, all: cfg.Stream == eventstore.AllStreams, from: cfg.From,
		absent: present, retries: pause.NewRetries(),
	}
	s.pages.shared = sharedpages.Of(ctx)
	if err := s.check(); err != nil {
		return nil, s.wrap(err)
	}
	s.useTrail(history.TrailOf(ctx))
	if err := s.subscribe(ctx); err != nil {
		_ = s.Close()
		return nil, s.wrap(err)
	}
	return s, nil
}

func (s *Subscription) check() error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", eventstore.ErrArgument, fmt.Sprintf(format, args...))
	}
	s.cfg.CallOptions = slices.Concat(s.cfg.Call, s.cfg.CallOptions)
	if s.cfg.Buffer == 0 {
		s.cfg.Buffer = defaultBuffer
	}
	_, isPosition := s.cfg.From.Position()
	_, isNumber := s.cfg.From.Number()
	switch {
	case s.cfg.Stream == "":
		return invalid("the name of the stream is empty")
	case s.all && isNumber:
		return invalid("From must be a position for %s, got the event number %q", eventstore.AllStreams, s.cfg.From)
	case !s.all && isPosition:
		return invalid("From must be an event number for a single stream, got the position %q", s.cfg.From)
	case isNegative(s.cfg.From):
		return invalid("From must not be negative, got %q", s.cfg.From)
	case s.cfg.Buffer < 1:
		return invalid("Buffer must be at least 1, got %d", s.cfg.Buffer)
	case s.cfg.PageSize < 0 || s.cfg.PageSize > eventstore.MaxPageSize:
		return invalid("PageSize must be 1 to %d, got %d", eventstore.MaxPageSize, s.cfg.PageSize)
	}
	var err error
	if s.filter, err = filters.FromConfig(s.cfg.Stream, s.cfg.Where, s.cfg.Filter); err == nil && s.filter != nil && s.all {
		s.serverFilter, err = s.filter.Message()
	}
	return err
}

func isNegative(c eventstore.Checkpoint) bool {
	number, _ := c.Number()
	p, _ := c.Position()
	return number < 0 || p.Commit < 0 || p.Prepare < 0
}

// Recv returns the next event, and waits for it until ctx ends. An error of ctx does not end the subscription. Every
// other error is final, and each later call returns it again. The event belongs to the caller, unless Config.Borrowed
// is set. It shares memory with other events; see ResolvedEvent.Clone.
func (s *Subscription) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	for {
		if err := s.ended(); err != nil {
			return eventstore.ResolvedEvent{}, err
		}
		if s.trail.Verdict() != history.Unknown {
			if e, ok := s.nextFromPage(); ok {
				return e, nil
			}
		}
		var err error
		switch {
		case s.trail.Verdict() == history.Unknown:
			err = s.checkHistory(ctx)
		case s.state == subscribing:
			err = s.subscribe(ctx)
		case s.state == reading:
			err = s.checkPage(ctx, s.readNextPage(ctx))
		default:
			var e eventstore.ResolvedEvent
			var ok bool
			if e, ok, err = s.receive(ctx); ok {
				return e, nil
			}
		}
		if err != nil {
			err = s.retryLater(ctx, err)
		}
		if err != nil {
			return eventstore.ResolvedEvent{}, s.fail(ctx, err)
		}
	}
}

// Events returns the events as a sequence. Its last pair has the error that ended it, of ctx or of the subscription.
func (s *Subscription) Events(ctx context.Context) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for {
			e, err := s.Recv(ctx)
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// Checkpoint returns the checkpoint after the last event that Recv returned. Another subscription continues there.
// Before the first event it is Config.From. With From End it is then the end of the stream that the server confirmed,
// and the earliest one if the server confirmed several times.
func (s *Subscription) Checkpoint() eventstore.Checkpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.from
}

// Close ends the subscription. A Recv that waits returns eventstore.ErrClosed. Close does not wait for the server.
func (s *Subscription) Close() error {
	s.mu.Lock()
	if s.err == nil {
		s.err = s.wrap(eventstore.ErrClosed)
	}
	s.closing = true
	cancel, x := s.cancel, s.exchange
	s.mu.Unlock()
	if cancel != nil {
		cancel()
	}
	if x != nil {
		_ = x.Close()
	}
	s.pages.close()
	return nil
}

func (s *Subscription) wrap(err error) error {
	return &eventstore.OpError{Op: "subscribe", Stream: s.cfg.Stream, Err: err}
}

func (s *Subscription) ended() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// fail returns the error for the caller of Recv. It ends the subscription, unless err is the end of ctx.
func (s *Subscription) fail(ctx context.Context, err error) error {
	s.mu.Lock()
	if s.err == nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		s.mu.Unlock()
		return s.wrap(err)
	}
	if s.err == nil {
		s.err = s.wrap(err)
	}
	err = s.err
	s.mu.Unlock()
	_ = s.Close()
	return err
}
