package httpapi

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"os"
	"runtime/metrics"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// Identity has the fields of the gossip document that do not change while the node runs.
type Identity struct {
	Instance, epoch   uuid.UUID
	TCP, Secure, HTTP Endpoint
	projectionsSystem bool
	advertised        Advertise
}

// Advertise has the host and ports that other machines should connect to. A zero field defaults to the corresponding
// part of the node's listening address.
type Advertise struct {
	Host              string
	HTTPPort, TCPPort int
}

// Advertised returns the identity with the addresses that clients on other machines should use.
func (n Identity) Advertised() Identity {
	if host := n.advertised.Host; host != "" {
		n.TCP.IP = host
		n.Secure.IP = host
		n.HTTP.IP = host
	}

	n.HTTP.Port = cmp.Or(n.advertised.HTTPPort, n.HTTP.Port)
	if n.TCP.Port != 0 {
		n.TCP.Port = cmp.Or(n.advertised.TCPPort, n.TCP.Port)
	} else { // the emulated version serves TLS on its only TCP port
		n.Secure.Port = cmp.Or(n.advertised.TCPPort, n.Secure.Port)
	}
	return n
}

// Endpoint is an address with its port as a number.
type Endpoint struct {
	IP   string
	Port int
}

func (e Endpoint) compare(o Endpoint) int {
	return cmp.Or(strings.Compare(e.IP, o.IP), cmp.Compare(e.Port, o.Port))
}

func (e Endpoint) String() string { return net.JoinHostPort(e.IP, strconv.Itoa(e.Port)) }

func newNodeIdentity(cfg *Config) Identity {
	n := Identity{
		Instance:          uuid.New(), // not cfg.NewID, which only the goroutine that writes the log may call
		epoch:             uuid.New(),
		TCP:               endpointOf(cfg.TCPURL),
		Secure:            endpointOf(cfg.SecureURL),
		HTTP:              endpointOf(cfg.URL),
		projectionsSystem: cfg.Projections != nil,
		advertised:        cfg.Advertise,
	}
	if cfg.Dialect.TLS { // the TCP port uses TLS, so report it as the secure port
		n.Secure = n.TCP
		n.TCP.Port = 0
	}
	return n
}

// endpointOf extracts the host and port from an address such as "tcp://127.0.0.1:1113".
func endpointOf(address string) Endpoint {
	_, hostPort, _ := strings.Cut(address, "://")
	host, port, _ := net.SplitHostPort(hostPort)
	n, _ := strconv.Atoi(port)
	return Endpoint{host, n}
}

func (a *api) nodeRoutes() []route {
	get := func(path string, serve func(*call) response) route {
		return route{method: http.MethodGet, path: path, serve: serve, produces: jsonOnly}
	}

	return slices.Concat(
		[]route{
			{method: http.MethodGet, path: "/ping", serve: servePing},
			{method: http.MethodGet, path: "/health/live", serve: serveLive},
			{method: http.MethodHead, path: "/health/live", serve: serveLive},
			{method: http.MethodGet, path: "/health/ready", serve: (*call).ready},
			{method: http.MethodHead, path: "/health/ready", serve: (*call).ready},
			get("/info", (*call).info),
			get("/gossip", (*call).gossip),
		},
		requiring(mayReadStats,
			get("/stats", (*call).stats),
			get("/stats/{part}", (*call).stats),
			get("/stats/{part}/{part}", (*call).stats),
			get("/stats/tcp", (*call).tcpStats),
		),
		requiring(operators, route{method: http.MethodPost, path: "/admin/shutdown", serve: (*call).shutDown}),
	)
}

// These strings make up the reply to GET /ping.
const (
	pingText  = "Ping request successfully handled"
	pingBegin = `<?xml version="1.0" encoding="utf-8"?><TextMessage `
	pingEnd   = `><Text>` + pingText + `</Text></TextMessage>`
	namesXSD  = `xmlns:xsd="http://www.w3.org/2001/XMLSchema"`
	namesXSI  = `xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"`
)

// pingMedia lists the media types that GET /ping offers, in EventStoreDB's order of preference.
var pingMedia = []string{mediaJSON, "text/xml", "application/xml", mediaPlain}

func servePing(c *call) response {
	media := negotiateMedia(c.Request, pingMedia)
	if media == "" {
		return response{status: http.StatusNotAcceptable, reason: reasonNoSuchFormat}
	}

	answer := response{status: http.StatusOK, media: media}
	switch {
	case media == mediaJSON:
		answer.body = dotnet.EncodeIndented(struct {
			messageID
			Text string `json:"text"`
		}{c.messageID(typePing), pingText})
	case media == mediaPlain:
		answer.body = []byte("Text: " + pingText)
	case c.since(core.Generation20):
		answer.body = []byte(pingBegin + namesXSI + " " + namesXSD + pingEnd)
	default:
		answer.body = []byte(pingBegin + namesXSD + " " + namesXSI + pingEnd)
	}
	return answer
}

// serveLive answers liveness probes with 204, as EventStoreDB does from 20.6 on.
func serveLive(c *call) response {
	// Some load balancers accept only 200, so EventStoreDB 24.6 lets ?liveCode= choose the status. We support that in
	// the 23.10 dialect, which also covers 24.6.
	status, err := strconv.Atoi(c.URL.Query().Get("liveCode"))
	if err != nil || status < http.StatusOK || status > maxStatus || !c.since(core.Generation2310) {
		status = http.StatusNoContent
	}
	return response{status: status}
}

const maxStatus = 599

// ready answers readiness probes: 200 if the node can serve requests, and 503 if not. This route is our own extension
// to EventStoreDB's API.
func (c *call) ready() response {
	if c.node.IsShuttingDown() {
		return response{status: http.StatusServiceUnavailable, media: mediaPlain, body: []byte("shutting down\n")}
	}
	if !c.host.Serves() {
		return response{status: http.StatusServiceUnavailable, media: mediaPlain, body: []byte("no leader is known\n")}
	}
	return response{status: http.StatusOK, media: mediaPlain, body: []byte("ready\n")}
}

func (c *call) info() response {
	state := strings.ToLower(c.dialect.StateName(c.host.State()))
	if c.since(core.Generation20) {
		return c.newerInfo(state)
	}

	mode := "None"
	if c.identity.projectionsSystem {
		mode = "System"
	}
	return c.json(http.StatusOK, struct {
		Version     string `json:"esVersion"`
		State       string `json:"state"`
		Projections string `json:"projectionsMode"`
	}{c.dialect.Version(), state, mode})
}

// newerInfo replies to GET /info in the format of 20.6 and later.
func (c *call) newerInfo(state string) response {
	type features struct {
		Projections bool `json:"projections"`
		Users       bool `json:"userManagement"`
		AtomPub     bool `json:"atomPub"`
	}
	type authentication struct {
		Type       string `json:"type"`
		Properties []int  `json:"properties"` // an empty list in KurrentDB, and null in EventStoreDB
	}

	database, auth := "", authentication{Type: "internal"}
	if c.dialect.Kurrent {
		database = c.dialect.Version()
		auth.Properties = []int{}
	}

	return c.json(http.StatusOK, struct {
		Database       string         `json:"dbVersion,omitempty"`
		Version        string         `json:"esVersion"`
		State          string         `json:"state"`
		Features       features       `json:"features"`
		Authentication authentication `json:"authentication"`
	}{database, c.dialect.Version(), state, features{c.identity.projectionsSystem, true, c.atomPub}, auth})
}

// member is the JSON form of one cluster node in the reply to GET /gossip.
type member struct {
	InstanceID            uuid.UUID `json:"instanceId"`
	TimeStamp             string    `json:"timeStamp"`
	State                 string    `json:"state"`
	IsAlive               bool      `json:"isAlive"`
	InternalTCPIP         string    `json:"internalTcpIp"`
	InternalTCPPort       int       `json:"internalTcpPort"`
	InternalSecureTCPPort int       `json:"internalSecureTcpPort"`
	ExternalTCPIP         string    `json:"externalTcpIp"`
	ExternalTCPPort       int       `json:"externalTcpPort"`
	ExternalSecureTCPPort int       `json:"externalSecureTcpPort"`
	*httpPorts
	*httpEndPoint
	LastCommitPosition int64     `json:"lastCommitPosition"`
	WriterCheckpoint   int64     `json:"writerCheckpoint"`
	ChaserCheckpoint   int64     `json:"chaserCheckpoint"`
	EpochPosition      int64     `json:"epochPosition"`
	EpochNumber        int       `json:"epochNumber"`
	EpochID            uuid.UUID `json:"epochId"`
	NodePriority       int       `json:"nodePriority"`
	IsReadOnlyReplica  *bool     `json:"isReadOnlyReplica,omitempty"` // omitted by versions without read-only replicas
	Version            string    `json:"esVersion,omitempty"`         // present from 23.10 on
}

// httpPorts holds a node's HTTP addresses in the gossip format that EventStoreDB used before 20.6.
type httpPorts struct {
	InternalHTTPIP   string `json:"internalHttpIp"`
	InternalHTTPPort int    `json:"internalHttpPort"`
	ExternalHTTPIP   string `json:"externalHttpIp"`
	ExternalHTTPPort int    `json:"externalHttpPort"`
}

// httpEndPoint holds a node's HTTP address in the gossip format that EventStoreDB uses from 20.6 on.
type httpEndPoint struct {
	InternalIP   string `json:"internalHttpEndPointIp,omitempty"` // only KurrentDB sends this
	InternalPort int    `json:"internalHttpEndPointPort,omitempty"`
	IP           string `json:"httpEndPointIp"`
	Port         int    `json:"httpEndPointPort"`
}

func (c *call) gossipHeaders() []string {
	if c.since(core.Generation20) {
		return neverCached
	}
	return nil
}

// gossipDocument is the reply to GET /gossip.
type gossipDocument struct {
	Members []member `json:"members"`
	IP      string   `json:"serverIp"`
	Port    int      `json:"serverPort"`
}

// timeFormat matches how .NET formats a UTC time: up to 7 fractional digits, without trailing zeros.
const timeFormat = "2006-01-02T15:04:05.9999999Z07:00"

// statistics returns the data for GET /stats. It covers the subset of EventStoreDB's statistics that applies here.
func (a *api) statistics() map[string]any {
	v := a.node.View()
	memory := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/sched/goroutines:goroutines"}}
	metrics.Read(memory)

	return map[string]any{
		"proc": map[string]any{
			"startTime":    a.started.UTC().Format(timeFormat),
			"id":           os.Getpid(),
			"mem":          memory[0].Value.Uint64(),
			"threadsCount": memory[1].Value.Uint64(),
			"tcp":          map[string]any{"connections": len(a.host.Connections())},
		},
		"es": map[string]any{
			"checksum":           v.End,
			"checksumNonFlushed": v.End,
		},
	}
}

// Statistics returns the statistics of GET /stats?group=false as strings.
func (h *Server) Statistics() map[string]string {
	flat, texts := make(map[string]any), make(map[string]string)
	flatten(flat, "", h.api.statistics())
	for name, value := range flat {
		texts[name] = fmt.Sprint(value)
	}
	return texts
}

func (c *call) stats() response {
	found := c.statistics()
	for _, name := range c.params {
		below, ok := found[name].(map[string]any)
		if !ok {
			return response{status: http.StatusNotFound, media: mediaPlain}
		}
		found = below
	}

	if strings.EqualFold(c.URL.Query().Get("group"), "false") {
		flat := make(map[string]any)
		flatten(flat, "", found)
		found = flat
	}
	return c.json(http.StatusOK, found, cacheForASecond...)
}

var cacheForASecond = []string{"Cache-Control", "max-age=1, public", "Vary", "Accept"}

// flatten copies the leaves of nested maps into one flat map. Each key is the leaf's path, joined by dashes.
func flatten(to map[string]any, prefix string, tree map[string]any) {
	for name, value := range tree {
		if below, ok := value.(map[string]any); ok {
			flatten(to, prefix+name+"-", below)
			continue
		}
		to[prefix+name] = value
	}
}

// tcpStats replies with statistics for each open TCP client connection.
func (c *call) tcpStats() response {
	type connection struct {
		Remote   string `json:"remoteEndPoint"`
		Local    string `json:"localEndPoint"`
		Received int64  `json:"totalBytesReceived"`
		External bool   `json:"isExternalConnection"`
		Secure   bool   `json:"isSslConnection"`
	}

	all := []connection{}
	for _, conn := range c.host.Connections() {
		all = append(all, connection{conn.Remote, conn.Local, conn.Received, true, conn.Secure})
	}
	return c.json(http.StatusOK, all, cacheForASecond...)
}

func (c *call) shutDown() response {
	if !c.user.IsOperator() {
		return response{status: http.StatusUnauthorized}
	}
	finishShutdown := c.host.ShutDown()
	return response{status: http.StatusOK, header: []string{"Content-Length", "0"}, afterSend: finishShutdown}
}
