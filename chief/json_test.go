package chief_test

import (
	"encoding/base64"
	"encoding/binary"
	"io"
	"net/http"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

func TestBodiesAsEditorsSaveThem(t *testing.T) {
	call := serveHTTP(t, start(t, run(t).Client(t), chief.Config{}))
	plain := commandJSON(t, wrapperspb.String("1")) + "\r\n"
	marked := "\uFEFF" + plain
	for i, body := range []string{
		marked, inUTF16(binary.LittleEndian, marked), inUTF16(binary.BigEndian, marked),
	} {
		require.Equal(t, int64(i+1), call(http.MethodPost, "/v1/commands/7/process", body).balance(t))
	}
}

func TestAllKindsOfBase64(t *testing.T) {
	event := &anypb.Any{TypeUrl: "ab", Value: []byte("\xfb\xff\xfe\xff")} // needs both special characters, and padding
	encoded, err := proto.Marshal(event)
	require.NoError(t, err)
	for _, encoding := range []*base64.Encoding{base64.StdEncoding, base64.RawStdEncoding, base64.URLEncoding, base64.RawURLEncoding} {
		events, err := httpWriter(t, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"events": ["`+encoding.EncodeToString(encoded)+`"]}`)
		}).HandleCommand(t.Context(), one, one, nil)
		require.NoError(t, err)
		require.Len(t, events, 1)
		require.True(t, proto.Equal(event, events[0]))
	}
}
