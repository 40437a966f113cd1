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

// Advertise has the host and the ports that other machines connect to. A zero field stands for the value in the
// addresses that the node listens on.
type Advertise struct {
	Host              string
	HTTPPort, TCPPort int
}

// Advertised returns the identity as clients on other machines have to see it.
func (n Identity) Advertised() Identity {
	if host := n.advertised.Host; host != "" {
		n.TCP.IP, n.Secure.IP, n.HTTP.IP = host, host, host
	}
	n.HTTP.Port = cmp.Or(n.advertised.HTTPPort, n.HTTP.Port)
	if n.TCP.Port != 0 {
		n.TCP.Port = cmp.Or(n.advertised.TCPPort, n.TCP.Port)
	} else { // the dialect has TLS on the TCP port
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
		Instance: uuid.New(), epoch: uuid.New(), // not by Config.NewID, which only the writer may call
		TCP: endpointOf(cfg.TCPURL), Secure: endpointOf(cfg.SecureURL), HTTP: endpointOf(cfg.URL), projectionsSystem: cfg.Projections != nil,
		advertised: cfg.Advertise,
	}
	if cfg.Dialect.TLS { // the address is the same, but its port is the secure one
		n.Secure, n.TCP.Port = n.TCP, 0
	}
	return n
}

// endpointOf parses an address with a scheme.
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
		allowed(endpoints,
			get("/stats", (*call).stats),
			get("/stats/{part}", (*call).stats),
			get("/stats/{part}/{part}", (*call).stats),
			get("/stats/tcp", (*call).tcpStats),
		),
		allowed(operators, route{method: http.MethodPost, path: "/admin/shutdown", serve: (*call).shutDown}),
	)
}

// The reply to GET /ping.
const (
	pingText  = "Ping request successfully handled"
	pingBegin = `<?xml version="1.0" encoding="utf-8"?><TextMessage `
	pingEnd   = `><Text>` + pingText + `</Text></TextMessage>`
	namesXSD  = `xmlns:xsd="http://www.w3.org/2001/XMLSchema"`
	namesXSI  = `xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"`
)

// pingMedia has these media types in the order in which a real server tries them.
var pingMedia = []string{mediaJSON, "text/xml", "application/xml", mediaPlain}

func servePing(c *call) response {
	media := choose(c.Request, pingMedia)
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

// serveLive replies like versions from 20.6 on. From 24.6 on, for which the dialect 23.10 stands too, liveCode selects
// the status, because some load balancers accept only 200.
func serveLive(c *call) response {
	status, err := strconv.Atoi(c.URL.Query().Get("liveCode"))
	if err != nil || status < http.StatusOK || status > maxStatus || !c.since(core.Generation2310) {
		status = http.StatusNoContent
	}
	return response{status: status}
}

const maxStatus = 599

// ready reports whether the node serves requests. Real servers do not have this route.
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

// newerInfo is info for versions from 20.6 on.
func (c *call) newerInfo(state string) response {
	type features struct {
		Projections bool `json:"projections"`
		Users       bool `json:"userManagement"`
		AtomPub     bool `json:"atomPub"`
	}
	type authentication struct {
		Type       string `json:"type"`
		Properties []int  `json:"properties"` // null, or empty in KurrentDB
	}
	database, how := "", authentication{Type: "internal"}
	if c.dialect.Kurrent {
		database, how.Properties = c.dialect.Version(), []int{}
	}
	return c.json(http.StatusOK, struct {
		Database       string         `json:"dbVersion,omitempty"`
		Version        string         `json:"esVersion"`
		State          string         `json:"state"`
		Features       features       `json:"features"`
		Authentication authentication `json:"authentication"`
	}{database, c.dialect.Version(), state, features{c.identity.projectionsSystem, true, c.atomPub}, how})
}

// member is an entry of the gossip document.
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
	IsReadOnlyReplica  *bool     `json:"isReadOnlyReplica,omitempty"` // in versions that have read-only replicas
	Version            string    `json:"esVersion,omitempty"`         // from 23.10 on
}

// httpPorts has the HTTP addresses in versions whose nodes are masters and slaves.
type httpPorts struct {
	InternalHTTPIP   string `json:"internalHttpIp"`
	InternalHTTPPort int    `json:"internalHttpPort"`
	ExternalHTTPIP   string `json:"externalHttpIp"`
	ExternalHTTPPort int    `json:"externalHttpPort"`
}

// httpEndPoint has the HTTP address in versions whose nodes are leaders and followers.
type httpEndPoint struct {
	InternalIP   string `json:"internalHttpEndPointIp,omitempty"` // in KurrentDB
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

// newGossipMember returns an entry with the fields that do not change while the node runs.
func newGossipMember(d *core.Rules, identity *Identity, state string) member {
	n := identity.Advertised()
	m := member{
		State: state, InternalTCPIP: n.TCP.IP, InternalTCPPort: n.TCP.Port, ExternalTCPIP: n.TCP.IP, ExternalTCPPort: n.TCP.Port,
		InternalSecureTCPPort: n.Secure.Port, ExternalSecureTCPPort: n.Secure.Port,
	}
	if d.LeaderNames {
		m.httpEndPoint, m.IsReadOnlyReplica = &httpEndPoint{IP: n.HTTP.IP, Port: n.HTTP.Port}, new(bool)
		if d.Kurrent {
			m.InternalIP, m.InternalPort = n.HTTP.IP, n.HTTP.Port
		}
	} else {
		m.httpPorts = &httpPorts{n.HTTP.IP, n.HTTP.Port, n.HTTP.IP, n.HTTP.Port}
	}
	if d.Generation >= core.Generation2310 {
		m.Version = d.Version()
	}
	return m
}

// timeFormat is how .NET writes a time in UTC: with 7 digits after the second and without trailing zeros.
const timeFormat = "2006-01-02T15:04:05.9999999Z07:00"

// statistics returns the statistics of a real server that exist here too.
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

// flatten copies the leaves of a tree to a map. Their keys are the names on the path, joined by dashes.
func flatten(to map[string]any, prefix string, tree map[string]any) {
	for name, value := range tree {
		if below, ok := value.(map[string]any); ok {
			flatten(to, prefix+name+"-", below)
			continue
		}
		to[prefix+name] = value
	}
}

// tcpStats replies with the connections of TCP clients.
func (c *call) tcpStats() response {
	type connection struct {
		Remote   string `json:"remoteEndPoint"`
		Local    string `json:"localEndPoint"`
		Received int64  `json:"totalBytesReceived"`
		External bool   `json:"isExternalConnection"`
		Secure   bool   `json:"isSslConnection"`
	}
	all := []connection{}
	for _, one := range c.host.Connections() {
		all = append(all, connection{one.Remote, one.Local, one.Received, true, false})
	}
	return c.json(http.StatusOK, all, cacheForASecond...)
}

func (c *call) shutDown() response {
	if !c.user.IsOperator() {
		return response{status: http.StatusUnauthorized}
	}
	return response{status: http.StatusOK, header: []string{"Content-Length", "0"}, afterSend: c.host.ShutDown()}
}
