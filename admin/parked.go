package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

// ReplayParked makes the server redeliver all parked messages of a group. The server removes them from the parked
// stream at once, so a restart, an election or an update of the group loses those that no worker has finished.
func (a *Admin) ReplayParked(ctx context.Context, stream, name string) error {
	return a.replay(ctx, stream, name, "")
}

// firstWithStopAt is the first major server version that supports the stopAt parameter for a partial replay.
const firstWithStopAt = 20

// ReplayParkedUpTo replays the parked messages whose [ParkedMessage.Number] is less than stopAt, which must be at least
// 1. It does nothing if there are none. Before version 20 it returns [ErrUnsupported], because the server would replay
// all parked messages.
//
// If the user may replay parked messages but not read them, as with $ops, you must make sure that stopAt is greater
// than the number of the oldest one. Servers do not check this, and would park previously replayed messages again.
func (a *Admin) ReplayParkedUpTo(ctx context.Context, stream, name string, stopAt int64) error {
	op := "replay parked messages of group " + name
	if err := checkStopAt(op, stream, stopAt); err != nil {
		return err
	}

	info, err := a.Info(ctx)
	if err != nil {
		return err
	}
	major, _, _ := strings.Cut(info.Version, ".")
	if n, err := strconv.Atoi(major); err == nil && n < firstWithStopAt {
		return a.failed(op, stream, fmt.Errorf("%w: version %s can replay only all parked messages", ErrUnsupported, info.Version))
	}

	needed, err := a.needsReplay(ctx, op, stream, name, stopAt)
	switch {
	case errors.Is(err, eventstore.ErrAccessDenied): // a user who may not read the messages may still replay them
	case err != nil:
		return err
	case !needed:
		return nil
	}
	return a.replay(ctx, stream, name, query("stopAt", strconv.FormatInt(stopAt, 10)))
}

// needsReplay reports whether the group's dead-letter stream might contain a message numbered below stopAt.
func (a *Admin) needsReplay(ctx context.Context, op, stream, name string, stopAt int64) (bool, error) {
	r := a.readerOfParked(ctx, stream, name)
	if r == nil {
		oldest, _, err := a.parkedRangeOverHTTP(ctx, op, stream, name)
		return oldest < stopAt, err
	}
	defer r.close()

	var oldest *eventstore.Event
	err := a.withTimeout(ctx, op, stream, func(ctx context.Context) (err error) {
		oldest, err = r.event(ctx, ParkedStream(stream, name), 0)
		return err
	})
	if err != nil {
		return false, err
	}
	if oldest == nil {
		// Nothing is parked, but a group that does not exist is still an error. Ignore any other failure of this
		// lookup, which needs the cluster's leader. A caller that can reach only a follower must still succeed.
		_, err = a.find(ctx, stream, name)
		if errors.Is(err, ErrNotFound) {
			return false, err
		}
		return false, nil
	}
	return oldest.Number < stopAt, nil
}

func checkStopAt(op, stream string, stopAt int64) error {
	if stopAt < 1 {
		err := fmt.Errorf("%w: stopAt must be at least 1, got %d", eventstore.ErrArgument, stopAt)
		return &eventstore.OpError{Op: op, Stream: stream, Err: err}
	}
	return nil
}

func (a *Admin) replay(ctx context.Context, stream, name, query string) error {
	op := "replay parked messages of group " + name
	if err := a.checkPath(ctx, op, stream, name); err != nil {
		return err
	}
	return a.do(ctx, request{
		op:     op,
		stream: stream,
		method: http.MethodPost,
		path:   segments("subscriptions", stream, name, "replayParked") + query,
	})
}

// ParkedStream returns the name of a group's dead-letter stream, in which the server keeps links to its parked
// messages.
func ParkedStream(stream, name string) string {
	return groupconfig.Prefix + stream + "::" + name + groupconfig.ParkedSuffix
}

// ParkedMessage is a message in a group's dead-letter stream.
type ParkedMessage struct {
	Number int64 // in the dead-letter stream; -1 if the server does not report it
	// The parked event. If it no longer exists, only Stream and EventNumber are set.
	Stream      string
	EventNumber int64
	EventID     uuid.UUID
	EventType   string
	Reason      string    // why it was parked
	Added       time.Time // when it was parked
}

// setReason fills in why and when the message was parked, from the metadata of its dead-letter entry.
func (m *ParkedMessage) setReason(metadata []byte) {
	var why struct {
		Added  time.Time `json:"added"`
		Reason string    `json:"reason"`
	}
	if json.Unmarshal(metadata, &why) == nil {
		m.Reason = why.Reason
		m.Added = why.Added
	}
}

const maxParked = 1000

// Parked returns up to count of a group's most recently parked messages, newest first. count is capped at 1,000.
// [Admin.ParkedCount] and [Admin.ReplayParked] still include all of them.
func (a *Admin) Parked(ctx context.Context, stream, name string, count int) ([]ParkedMessage, error) {
	count = min(max(count, 1), maxParked)
	r := a.readerOfParked(ctx, stream, name)
	if r == nil {
		return a.parkedOverHTTP(ctx, stream, name, count)
	}
	defer r.close()
	var found []ParkedMessage
	for m, err := range r.parked(ctx, stream, name, count) {
		if err != nil {
			return nil, err
		}
		found = append(found, m)
	}
	return found, nil
}

func (a *Admin) parkedOverHTTP(ctx context.Context, stream, name string, count int) ([]ParkedMessage, error) {
	op := "read parked messages of group " + name
	if err := a.checkPath(ctx, op, stream, name); err != nil {
		return nil, err
	}
	page, err := a.newestPage(ctx, op, stream, name, count, "?embed=body")
	if errors.Is(err, ErrNotFound) {
		// Since 20.6, servers serve streams over HTTP only if EnableAtomPubOverHttp is set. Try the other endpoint.
		page, err = a.viewParked(ctx, op, stream, name, "head", count, "?embed=body")
	}
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	found := make([]ParkedMessage, len(page.Entries))
	for i, e := range page.Entries {
		m := ParkedMessage{
			Number:      e.PositionNumber,
			Stream:      e.StreamID,
			EventNumber: e.EventNumber,
			EventID:     e.EventID,
			EventType:   e.EventType,
		}
		// The event behind this dead letter was deleted. Recover its stream and number from the entry's title.
		if e.StreamID == "" {
			m.Number = -1
			if next, err := a.nextNumber(op, stream, page); err == nil {
				m.Number = next - 1 - int64(i)
			}
			m.setTarget(e.Title)
		}
		m.setReason([]byte(e.LinkMetadata))
		found[i] = m
	}
	return found, nil
}

// ParkedCount returns the number of parked messages of a group.
func (a *Admin) ParkedCount(ctx context.Context, stream, name string) (int64, error) {
	oldest, next, err := a.parkedRange(ctx, "count parked messages of group "+name, stream, name)
	return max(next-oldest, 0), err
}

// parkedPage is the server's JSON for a page of a consumer group's dead letters, which it calls parked messages.
type parkedPage struct {
	ETag    string `json:"eTag"` // "number;hash", with the newest message's number; set only on the newest page
	Entries []struct {
		EventID        uuid.UUID `json:"eventId"`
		EventType      string    `json:"eventType"`
		EventNumber    int64     `json:"eventNumber"`
		StreamID       string    `json:"streamId"`
		PositionNumber int64     `json:"positionEventNumber"`
		LinkMetadata   string    `json:"linkMetaData"`
		Title          string    `json:"title"`
	} `json:"entries"`
}

const atomJSON = "application/vnd.eventstore.atom+json"

// newestPage reads the newest entries of a consumer group's dead-letter stream over HTTP. It returns ErrNotFound if
// that stream does not exist yet, or if the server has disabled reading streams over HTTP.
func (a *Admin) newestPage(ctx context.Context, op, stream, name string, count int, query string) (parkedPage, error) {
	var page parkedPage
	err := a.do(ctx, request{
		op:     op,
		stream: stream,
		method: http.MethodGet,
		accept: atomJSON,
		into:   &page,
		path:   segments("streams", ParkedStream(stream, name), "head", "backward", strconv.Itoa(count)) + query,
	})
	return page, err
}

// viewParked reads parked messages backward, starting at a given message number or at "head" for the newest. It returns
// ErrNotFound if the group has never parked a message, or if the server is older than 20.6.
func (a *Admin) viewParked(ctx context.Context, op, stream, name, from string, count int, query string) (parkedPage, error) {
	var page parkedPage
	err := a.do(ctx, request{
		op:     op,
		stream: stream,
		method: http.MethodGet,
		accept: "application/vnd.eventstore.competingatom+json",
		into:   &page,
		path:   segments("subscriptions", "viewparkedmessages", stream, name, from, "backward", strconv.Itoa(count)) + query,
	})
	return page, err
}

// parkedRange returns the number of the oldest parked message, and the number that the next parked message will get.
// They are equal if nothing is parked.
func (a *Admin) parkedRange(ctx context.Context, op, stream, name string) (oldest, next int64, err error) {
	if r := a.readerOfParked(ctx, stream, name); r != nil {
		defer r.close()
		err = a.withTimeout(ctx, op, stream, func(ctx context.Context) (err error) {
			oldest, next, err = r.parkedRange(ctx, stream, name)
			return err
		})
		return oldest, next, err
	}
	return a.parkedRangeOverHTTP(ctx, op, stream, name)
}

func (a *Admin) parkedRangeOverHTTP(ctx context.Context, op, stream, name string) (oldest, next int64, err error) {
	if err := a.checkPath(ctx, op, stream, name); err != nil {
		return 0, 0, err
	}
	page, err := a.newestPage(ctx, op, stream, name, 1, "")
	if errors.Is(err, ErrNotFound) {
		return a.viewParkedRange(ctx, op, stream, name)
	}
	if err != nil {
		return 0, 0, err
	}
	next, err = a.nextNumber(op, stream, page)
	if err != nil {
		return 0, 0, err
	}

	var metadata struct {
		TruncateBefore int64 `json:"$tb"`
	}
	path := segments("streams", ParkedStream(stream, name), "metadata")
	err = a.do(ctx, request{op: op, stream: stream, method: http.MethodGet, path: path, into: &metadata})
	return metadata.TruncateBefore, next, err
}

// viewParkedRange returns the number of a consumer group's oldest dead letter, and the number that the next will get.
// It is for servers that cannot read streams over HTTP, where we must page through all dead letters to find the oldest.
func (a *Admin) viewParkedRange(ctx context.Context, op, stream, name string) (oldest, next int64, err error) {
	page, err := a.viewParked(ctx, op, stream, name, "head", maxParked, "")
	if errors.Is(err, ErrNotFound) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, err
	}
	next, err = a.nextNumber(op, stream, page)
	if err != nil {
		return 0, 0, err
	}

	oldest = next
	for {
		oldest -= int64(len(page.Entries))
		if len(page.Entries) < maxParked || oldest <= 0 {
			return oldest, next, nil
		}
		page, err = a.viewParked(ctx, op, stream, name, strconv.FormatInt(oldest-1, 10), maxParked, "")
		if err != nil {
			return 0, 0, err
		}
	}
}

// nextNumber returns the number that the next event of a stream will get, given the stream's newest page.
func (a *Admin) nextNumber(op, stream string, page parkedPage) (int64, error) {
	number, _, _ := strings.Cut(page.ETag, ";")
	last, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return 0, a.failed(op, stream, fmt.Errorf("the eTag %q contains no event number", page.ETag))
	}
	return last + 1, nil
}
