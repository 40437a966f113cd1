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

// A client that uses discover:// or gossip seeds sends GET /gossip to list the cluster's members, and connects to the
// best member's TCP port. The gateway lists only itself, because it finds the leader on the client's behalf.

// maxGossipRequest is the maximum size of an HTTP request to the gossip port, in bytes.
const maxGossipRequest = 16 << 10

// member describes a cluster node in a gossip reply, with the fields that TCP clients read. The HTTP address appears
// twice, because clients up to 5.0 read externalHttp* and later clients read httpEndPoint*.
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

// gossip builds the JSON reply to GET /gossip, which lists the gateway as the cluster's only member. tcp is where the
// gateway listens for TCP clients, and reached is the local address on which the HTTP request arrived.
func (g *Gateway) gossip(tcp, reached net.Addr) []byte {
	tcpHost, tcpPort := splitAddr(tcp)
	httpHost, httpPort := splitAddr(reached)
	if ip, err := netip.ParseAddr(tcpHost); err == nil && ip.IsUnspecified() {
		tcpHost = httpHost
	}
	httpHost = cmp.Or(g.cfg.AdvertiseHost, httpHost)

	m := member{
		InstanceID: g.instance,
		TimeStamp:  time.Now().UTC().Truncate(time.Second),
		IsAlive:    true,
		State:      "Master", // every client accepts this name, whereas old clients reject "Leader"
		// .NET clients need the plain TCP port to be set even when they use TLS.
		ExternalTCPIP:    cmp.Or(g.cfg.AdvertiseHost, tcpHost),
		ExternalTCPPort:  cmp.Or(g.cfg.AdvertisePort, tcpPort),
		ExternalHTTPIP:   httpHost,
		ExternalHTTPPort: httpPort,
		HTTPEndPointIP:   httpHost,
		HTTPEndPointPort: httpPort,
	}
	if g.cfg.TLS != nil {
		m.ExternalSecureTCPPort = m.ExternalTCPPort
	}

	document, _ := json.Marshal(map[string][]member{"members": {m}}) // these fields always encode
	return document
}

func splitAddr(addr net.Addr) (host string, port int) {
	host, digits, _ := net.SplitHostPort(addr.String()) // a socket's address always parses
	port, _ = strconv.Atoi(digits)
	return host, port
}

// serveGossip answers one HTTP request on the gossip port, and closes the connection.
func (g *Gateway) serveGossip(ctx context.Context, socket net.Conn, tcp net.Addr) {
	defer socket.Close() //nolint:errcheck // the client asks again
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	_ = socket.SetDeadline(time.Now().Add(clientTimeout)) // if this fails, the first read fails too

	// Always accept plain HTTP too. Old clients fetch gossip without TLS, even if they use TLS for the TCP protocol.
	nc, isTLS, err := secure.Sniff(socket)
	if err != nil {
		return
	}
	if isTLS && g.cfg.TLS != nil {
		nc = secure.Server(nc, g.cfg.TLS)
	}

	var body []byte
	status, kind := http.StatusOK, "text/plain"
	request, err := http.ReadRequest(bufio.NewReader(io.LimitReader(nc, maxGossipRequest)))
	switch {
	case err != nil:
		status = http.StatusBadRequest
		body = []byte("This port of the gateway accepts only HTTP requests for /gossip.\n")
	case request.Method != http.MethodGet || request.URL.Path != "/gossip":
		status = http.StatusNotFound
		body = []byte("The gateway serves only GET /gossip. Send other HTTP requests to the server.\n")
	default:
		kind = "application/json; charset=utf-8"
		body = g.gossip(tcp, socket.LocalAddr())
	}

	reply := http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Close: true, Header: http.Header{"Content-Type": {kind}},
		ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader(body)),
	}
	out := bufio.NewWriter(nc)
	if reply.Write(out) == nil {
		_ = out.Flush() // if the reply is lost, the client retries
	}
}
