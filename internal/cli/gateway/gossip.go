package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/secure"
)

// A client with discover:// or gossip seeds asks for GET /gossip, and connects to the TCP port of the best member. The gateway
// replies with itself as the only member, because it finds the leader on its own.

// maxGossipRequest is the limit for the bytes of a request.
const maxGossipRequest = 16 << 10

// member has the keys that TCP clients read. Those up to 5.0 know the first pair for HTTP, and later ones the second.
type member struct {
	InstanceID            uuid.UUID `json:"instanceId"`
	TimeStamp             time.Time `json:"timeStamp"`
	State                 string    `json:"state"`
	IsAlive               bool      `json:"isAlive"`
	ExternalTCPIP         string    `json:"externalTcpIp"`
	ExternalTCPPort       int       `json:"externalTcpPort"`
	ExternalSecureTCPPort int       `json:"externalSecureTcpPort"`
	ExternalHTTPIP        string    `json:"externalHttpIp"`
	ExternalHTTPPort      int       `json:"externalHttpPort"`
	HTTPEndPointIP        string    `json:"httpEndPointIp"`
	HTTPEndPointPort      int       `json:"httpEndPointPort"`
}

// gossip returns the document for a request that has arrived at the address reached. tcp is the address for TCP clients.
func (g *Gateway) gossip(tcp, reached net.Addr) []byte {
	tcpHost, tcpPort := split(tcp)
	httpHost, httpPort := split(reached)
	if ip, err := netip.ParseAddr(tcpHost); err == nil && ip.IsUnspecified() {
		tcpHost = httpHost
	}
	httpHost = cmp.Or(g.cfg.AdvertiseHost, httpHost)
	m := member{
		InstanceID: g.instance, TimeStamp: time.Now().UTC().Truncate(time.Second), IsAlive: true,
		State: "Master", // all clients know it, and old ones refuse a document with Leader
		// .NET clients need this port also with TLS.
		ExternalTCPIP: cmp.Or(g.cfg.AdvertiseHost, tcpHost), ExternalTCPPort: cmp.Or(g.cfg.AdvertisePort, tcpPort),
		ExternalHTTPIP: httpHost, ExternalHTTPPort: httpPort, HTTPEndPointIP: httpHost, HTTPEndPointPort: httpPort,
	}
	if g.cfg.TLS != nil {
		m.ExternalSecureTCPPort = m.ExternalTCPPort
	}
	document, _ := json.Marshal(map[string][]member{"members": {m}}) // no field can be wrong
	return document
}

func split(addr net.Addr) (host string, port int) {
	host, digits, _ := net.SplitHostPort(addr.String()) // it is the address of a socket
	port, _ = strconv.Atoi(digits)
	return host, port
}

// serveGossip answers one HTTP request, and closes the connection. A gateway with a certificate takes both HTTP and HTTPS,
// because old clients ask without TLS even if they use it for TCP.
func (g *Gateway) serveGossip(ctx context.Context, socket net.Conn, tcp net.Addr) {
	defer socket.Close() //nolint:errcheck // the client asks again
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	_ = socket.SetDeadline(time.Now().Add(clientTimeout)) // if it fails, so does Read
	nc, isTLS, err := secure.Sniff(socket)
	if err != nil {
		return
	}
	if isTLS && g.cfg.TLS != nil {
		nc = secure.Server(nc, secure.AtLeast12(g.cfg.TLS))
	}
	var body []byte
	status, kind := http.StatusOK, "text/plain"
	switch request, err := http.ReadRequest(bufio.NewReader(io.LimitReader(nc, maxGossipRequest))); {
	case err != nil:
		status, body = http.StatusBadRequest, []byte("This port of the gateway accepts only HTTP requests for /gossip.\n")
	case request.Method != http.MethodGet || request.URL.Path != "/gossip":
		status, body = http.StatusNotFound, []byte("The gateway serves only GET /gossip. Send other HTTP requests to the server.\n")
	default:
		kind, body = "application/json; charset=utf-8", g.gossip(tcp, socket.LocalAddr())
	}
	reply := http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Close: true, Header: http.Header{"Content-Type": {kind}},
		ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader(body)),
	}
	out := bufio.NewWriter(nc)
	if reply.Write(out) == nil {
		_ = out.Flush() // the client asks again
	}
}
