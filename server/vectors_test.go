package server

import (
	"encoding/binary"
	"encoding/hex"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// volatile has the fields of recorded replies that differ from run to run, such as times and positions.
var volatile = map[messages.Command][]string{
	messages.SubscriptionConfirmation:          {"1"},
	messages.StreamEventAppeared:               {"1.1.9", "1.1.10", "1.3", "1.4"},
	messages.WriteEventsCompleted:              {"5", "6"},
	messages.DeleteStreamCompleted:             {"3", "4"},
	messages.ReadEventCompleted:                {"2.1.9", "2.1.10"},
	messages.ReadStreamEventsForwardCompleted:  {"1.1.9", "1.1.10", "6"},
	messages.ReadStreamEventsBackwardCompleted: {"1.1.9", "1.1.10", "6"},
}

// normalized returns a body with its volatile fields set to 1. Negative values stay, because they are constants.
func normalized(t *testing.T, body []byte, path string, fields []string) []byte {
	t.Helper()
	var out []byte
	for len(body) > 0 {
		number, typ, n := protowire.ConsumeTag(body)
		require.Positive(t, n)
		body = body[n:]
		out = protowire.AppendTag(out, number, typ)
		at := path + strconv.Itoa(int(number))
		switch typ {
		case protowire.VarintType:
			v, n := protowire.ConsumeVarint(body)
			require.Positive(t, n)
			body = body[n:]
			if int64(v) >= 0 && slices.Contains(fields, at) {
				v = 1
			}
			out = protowire.AppendVarint(out, v)
		case protowire.BytesType:
			v, n := protowire.ConsumeBytes(body)
			require.Positive(t, n)
			body = body[n:]
			if slices.ContainsFunc(fields, func(f string) bool { return strings.HasPrefix(f, at+".") }) {
				v = normalized(t, v, at+".", fields)
			}
			out = protowire.AppendBytes(out, v)
		default:
			t.Fatalf("field %s has wire type %d", at, typ)
		}
	}
	return out
}

// TestVectors sends what a client sent to a real server, and compares the replies byte for byte, except times and
// positions. Only replies with the same correlation id have to be in the same order.
func TestVectors(t *testing.T) {
	n := run(t)
	p := n.raw(t)
	p.appended("other", core.ExpectAny, "z") // the log of the recording was not empty
	vectors, err := os.ReadFile("testdata/vectors.txt")
	require.NoError(t, err)
	what, compared := "", 0
	for line := range strings.Lines(string(vectors)) {
		line = strings.TrimSpace(line)
		kind, rest, _ := strings.Cut(line, " ")
		switch kind {
		case "connection":
			p = n.raw(t)
		case ">":
			b, err := hex.DecodeString(rest)
			require.NoError(t, err)
			p.write(b)
		case "<":
			b, err := hex.DecodeString(rest)
			require.NoError(t, err)
			require.Equal(t, len(b)-4, int(binary.LittleEndian.Uint32(b)))
			want, err := messages.ParseFrame(b[4:])
			require.NoError(t, err)
			got := p.reply(want.ID)
			require.Equal(t, want.Command, got.command, what)
			fields := volatile[want.Command]
			if fields == nil {
				require.Equal(t, want.Body, got.body, what)
			} else {
				require.Equal(t, hex.EncodeToString(normalized(t, want.Body, "", fields)), hex.EncodeToString(normalized(t, got.body, "", fields)), what)
			}
			compared++
		default:
			what = line
		}
	}
	require.Equal(t, 21, compared)
	require.Empty(t, p.early)
}
