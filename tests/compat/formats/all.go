package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// This file encodes its gRPC requests by hand, so that it compiles in a checkout of each commit.

// writeGroupsOnAll writes a log with two groups on $all. The group "finished" has parked the first event of orders-1,
// because nobody acked it. The group "late" began at the end of the log, before the events of orders-2.
func writeGroupsOnAll(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	const timeout, checkpointMax, readBatch, buffer = 14, 8, 11, 12
	settings := slices.Concat(number(timeout, 1), number(checkpointMax, 1), number(readBatch, 10), number(buffer, 20))
	create := func(group string, all ...[]byte) step {
		return func(ctx context.Context, r *running) error {
			_, err := r.callGroups(ctx, "Create", 1, field(1, field(2, []byte(group)), field(3, settings), field(5, all...)))
			return err
		}
	}
	start, end := field(2), field(3)
	byPrefix, byTypeRegexp := field(4, field(1, field(2, []byte("orders-1")))), field(4, field(2, field(1, []byte("^placed$"))))
	err := record(ctx, folder,
		add("orders-1", eventstore.Any, event("placed", "1")),
		create("finished", start, byPrefix),
		create("late", end, byTypeRegexp),
		add("orders-2", eventstore.Any, event("noted", "2"), event("placed", "3")),
		add("orders-1", eventstore.Any, event("noted", "4")),
		func(ctx context.Context, r *running) error {
			_, err := r.consumeAll(ctx, "finished", 2) // the second message comes when the first one is parked
			return err
		},
	)
	if err != nil {
		return err
	}
	return writeExpected(ctx, folder)
}

// consumeAll returns the first n messages of a group on $all, without acks and with a window of 1.
func (r *running) consumeAll(ctx context.Context, group string, n int) ([][]byte, error) {
	replies, err := r.callGroups(ctx, "Read", 1+n, field(1, field(5), field(2, []byte(group)), number(3, 1), field(4)))
	if err != nil {
		return nil, err
	}
	return replies[1:], nil
}

// callGroups calls a method of the service for groups, and returns its first n replies.
func (r *running) callGroups(ctx context.Context, method string, n int, request []byte) (replies [][]byte, err error) {
	url := r.server.HTTPURL() + "/event_store.client.persistent_subscriptions.PersistentSubscriptions/" + method
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request))), request...) // #nosec G115 -- it is short
	call, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	call.Header.Set("Content-Type", "application/grpc")
	call.SetBasicAuth("admin", "changeit")
	transport := &http.Transport{Protocols: new(http.Protocols), DisableKeepAlives: true}
	transport.Protocols.SetUnencryptedHTTP2(true)
	reply, err := transport.RoundTrip(call)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, reply.Body.Close()) }()
	for range n {
		var head [5]byte
		if _, err := io.ReadFull(reply.Body, head[:]); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", method, reply.Header.Get("Grpc-Message"), err)
		}
		m := make([]byte, binary.BigEndian.Uint32(head[1:]))
		if _, err := io.ReadFull(reply.Body, m); err != nil {
			return nil, err
		}
		replies = append(replies, m)
	}
	return replies, nil
}

func field(n protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), slices.Concat(parts...))
}

func number(n protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, n, protowire.VarintType), value)
}
