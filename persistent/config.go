package persistent

import (
	"math"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
)

// Config says which group to join. The zero value of each field but Stream and Group is usable.
type Config struct {
	Stream, Group string
	// Where picks the messages that Recv and Run return. The others are acknowledged unseen, so all workers of a group must
	// have the same filter. In eventstore.AllStreams a link is picked by its own stream and type, and in any other stream
	// by those of its target. The other messages pass through the window too, so raise Window if they are many.
	// Default: all messages.
	Where eventstore.Filter
	// Window is how many messages the server may send to this client before they are acknowledged. They are all held in
	// memory. Default: 10.
	Window int
	// AckEvery is how many acknowledgements are sent together. It is at most Window and 2,000. Fewer are sent after
	// AckAfter, when the window is full and Recv waits, by Close, and at the end of Run. Default: half of Window.
	AckEvery int
	// AckAfter is the longest time that an acknowledgement waits for others. Default: 10 ms.
	AckAfter time.Duration
	// MessageTimeout is the setting of the same name of the group. A retry is never delayed beyond it, because the
	// server then delivers the message again by itself. Default: 30 s, as in DefaultSettings.
	MessageTimeout time.Duration
	// RetryDelay is how long Run waits before it gives a message back whose handler has failed with an error that is
	// not a NackError. The message stays in the window during that time. With Never it is given back at once. Default:
	// 100 ms, doubling with each retry up to about 30 s or the MessageTimeout, so that 10 retries last about 75 s.
	RetryDelay time.Duration
	// MaxRetries is the setting of the same name of the group. When a handler of Run fails for the last time, Run parks
	// the message with the error, which the server would not store. With a smaller number than that of the group, messages
	// are parked too early. Servers before 4.1 do not report Message.Retries, and park the message themselves.
	//
	// Default: Run asks the server when a handler fails. Over gRPC each user may do that, and over TCP only administrators.
	MaxRetries int
	// StallAfter is the time after which NoticeNotJoined and NoticeWindowFull are reported. Default: 30 s.
	StallAfter time.Duration
	// OnNotice is called by Join, Recv and Run, one call at a time. It must not call them.
	OnNotice func(Notice)
	// CallOptions are used for each request of the subscription.
	CallOptions []eventstore.CallOption

	// Call has options that are applied before CallOptions.
	//
	// Deprecated: use CallOptions.
	Call []eventstore.CallOption
}

const (
	defaultWindow         = 10
	defaultAckAfter       = 10 * time.Millisecond
	defaultMessageTimeout = 30 * time.Second
	defaultStallAfter     = 30 * time.Second
	maxIDs                = 2000            // in a frame
	closeTime             = 2 * time.Second // for the server to receive the last acknowledgements
)

func (c *Config) target(client *eventstore.Client) target {
	return target{client, c.Stream, c.Group, c.CallOptions}
}

// check sets the defaults, and refuses values that are not valid.
func (c *Config) check(client *eventstore.Client) error {
	c.CallOptions = slices.Concat(c.Call, c.CallOptions)
	if c.Window == 0 {
		c.Window = defaultWindow
	}
	if c.AckEvery == 0 {
		c.AckEvery = max(1, c.Window/2)
	}
	for d, value := range map[*time.Duration]time.Duration{
		&c.AckAfter: defaultAckAfter, &c.MessageTimeout: defaultMessageTimeout, &c.StallAfter: defaultStallAfter,
	} {
		if *d == 0 {
			*d = value
		}
	}
	if err := checkNames(client, c.Stream, c.Group); err != nil {
		return err
	}
	if err := checkWhere(c.Where); err != nil {
		return err
	}
	switch {
	case c.Window < 1 || c.Window > math.MaxInt32:
		return argument("Window must be 1 to %d, got %d", math.MaxInt32, c.Window)
	case c.MaxRetries < 0:
		return argument("MaxRetries must be the MaxRetries of the group, or 0, got %d", c.MaxRetries)
	case c.AckEvery < 1:
		return argument("AckEvery must be at least 1, got %d", c.AckEvery)
	case c.AckAfter < 0 || c.MessageTimeout < 0 || c.StallAfter < 0 || c.RetryDelay < 0 && c.RetryDelay != Never:
		return argument("durations must not be negative, got AckAfter %v, MessageTimeout %v, StallAfter %v, RetryDelay %v",
			c.AckAfter, c.MessageTimeout, c.StallAfter, c.RetryDelay)
	case c.AckAfter >= c.MessageTimeout:
		return argument("AckAfter must be less than the MessageTimeout of %v, got %v", c.MessageTimeout, c.AckAfter)
	case c.RetryDelay >= c.MessageTimeout:
		return argument("RetryDelay must be less than the MessageTimeout of %v, got %v", c.MessageTimeout, c.RetryDelay)
	}
	c.AckEvery = min(c.AckEvery, c.Window, maxIDs)
	return nil
}
