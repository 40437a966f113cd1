package gateway

import (
	"bytes"
	"io"
	"maps"
	"net/http"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/rpc"
	"github.com/goeventstore/eventstore/internal/rpc/rpcpb"
)

// abortingProxy returns the address of a proxy for the server. It ends each subscription after its first reply, as
// 23.10 ends a slow one.
func (w *world) abortingProxy() string {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols, DialContext: w.network.Dial}
	proxy := &http.Server{Protocols: protocols, Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		var read rpcpb.ReadRequest
		_ = proto.Unmarshal(body[rpc.HeadSize:], &read)
		request, _ := http.NewRequestWithContext(r.Context(), r.Method, w.server.HTTPURL()+r.URL.Path, bytes.NewReader(body))
		request.Header = r.Header
		reply, err := transport.RoundTrip(request)
		if err != nil {
			if r.Context().Err() == nil { // otherwise the gateway has ended the call
				w.Error(err)
			}
			return
		}
		defer reply.Body.Close() //nolint:errcheck // it was only read
		maps.Copy(out.Header(), reply.Header)
		status := "0"
		if _, subscribes := read.GetOptions().GetExtent().(*rpcpb.ReadRequest_Options_Subscribe); subscribes {
			head := make([]byte, rpc.HeadSize)
			_, _ = io.ReadFull(reply.Body, head)
			_, _ = io.Copy(out, io.MultiReader(bytes.NewReader(head), io.LimitReader(reply.Body, int64(head[rpc.HeadSize-1]))))
			status = "10" // Aborted
		} else {
			_, _ = io.Copy(out, reply.Body)
		}
		out.Header().Set(http.TrailerPrefix+"Grpc-Status", status)
	})}
	l, err := w.network.Listen("tcp", "127.0.0.1:0")
	require.NoError(w, err)
	go proxy.Serve(l) //nolint:errcheck // Close ends it
	w.Cleanup(func() {
		_ = proxy.Close()
		transport.CloseIdleConnections()
	})
	return l.Addr().String()
}
