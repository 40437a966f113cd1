package gateway

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

// editingProxy stands between the gateway and the server, and changes the replies of Read.
type editingProxy struct {
	rule atomic.Pointer[func(*editedCall) editor]
}

// An editor says whether a reply passes, and gives the status that ends the call after it, or "".
type editor func(*readReply) (forward bool, status string)

type readReply = rpc.ReadReply

// Statuses for an editor.
const (
	statusOK    = "0"
	unknown     = "2"
	aborted     = "10" // 23.10 ends a slow subscription with it
	unavailable = "14"
)

// editedCall is a call of Read.
type editedCall struct {
	options *rpcpb.ReadRequest_Options
	ended   <-chan struct{}
}

func (c *editedCall) stream() string { return string(c.options.GetStream().GetName().GetName()) }

func (c *editedCall) subscribes() bool { return c.options.GetSubscribe() != nil }

func (c *editedCall) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-c.ended:
	}
}

// change sets the rule for new calls. It may return nil.
func (p *editingProxy) change(rule func(*editedCall) editor) { p.rule.Store(&rule) }

// startEditor starts the gateway behind an editingProxy.
func (w *world) startEditor() *editingProxy {
	p, protocols := new(editingProxy), new(http.Protocols)
	p.change(func(*editedCall) editor { return nil })
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols, DialContext: w.network.Dial}
	proxy := &http.Server{Protocols: protocols, Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		var body io.Reader = r.Body
		var edit editor
		if strings.HasSuffix(r.URL.Path, "Streams/Read") {
			encoded, _ := io.ReadAll(r.Body)
			var read rpcpb.ReadRequest
			_ = proto.Unmarshal(encoded[min(rpc.HeadSize, len(encoded)):], &read)
			body, edit = bytes.NewReader(encoded), (*p.rule.Load())(&editedCall{read.GetOptions(), r.Context().Done()})
		}
		request, _ := http.NewRequestWithContext(r.Context(), r.Method, w.server.HTTPURL()+r.URL.Path, body)
		request.Header = r.Header
		reply, err := transport.RoundTrip(request)
		if err != nil {
			out.WriteHeader(http.StatusBadGateway)
			return
		}
		defer reply.Body.Close() //nolint:errcheck // it was only read
		maps.Copy(out.Header(), reply.Header)
		status := passReplies(out, reply.Body, edit)
		for name, values := range reply.Trailer {
			out.Header()[http.TrailerPrefix+name] = values
		}
		out.Header().Set(http.TrailerPrefix+"Grpc-Status", cmp.Or(status, reply.Trailer.Get("Grpc-Status")))
	})}
	l, err := w.network.Listen("tcp", "127.0.0.1:0")
	require.NoError(w, err)
	go proxy.Serve(l) //nolint:errcheck // Close ends it
	w.Cleanup(func() {
		_ = proxy.Close()
		time.Sleep(time.Millisecond) // net/http forgets the canceled calls
		transport.CloseIdleConnections()
	})
	w.startGateway(Config{Target: "kurrentdb://" + l.Addr().String() + "?tls=false"})
	return p
}

// passReplies returns the status of edit, or "" if the server has ended the call.
func passReplies(out http.ResponseWriter, in io.Reader, edit editor) (status string) {
	for status == "" {
		message := make([]byte, rpc.HeadSize)
		if _, err := io.ReadFull(in, message); err != nil {
			break
		}
		message = slices.Concat(message, make([]byte, binary.BigEndian.Uint32(message[1:])))
		if _, err := io.ReadFull(in, message[rpc.HeadSize:]); err != nil {
			break
		}
		forward := true
		if reply := new(readReply); edit != nil && reply.Decode(message[rpc.HeadSize:], nil) == nil {
			forward, status = edit(reply)
		}
		if forward {
			_, _ = out.Write(message)
			_ = http.NewResponseController(out).Flush()
		}
	}
	return status
}
