package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/gossipdoc"
)

// Info has the version and the state of a node.
type Info struct {
	Version     string `json:"esVersion"`
	State       string `json:"state"`           // "master", "leader", ...
	Projections string `json:"projectionsMode"` // "None", "System", "All"; empty when the server does not report it
}

// Info returns the version and the state of the node.
func (a *Admin) Info(ctx context.Context) (Info, error) {
	var reply Info
	err := a.do(ctx, request{op: "info", method: http.MethodGet, path: "/info", into: &reply})
	return reply, err
}

// Ping returns nil when the node has replied.
func (a *Admin) Ping(ctx context.Context) error {
	return a.do(ctx, request{op: "ping", method: http.MethodGet, path: "/ping"})
}

// Gossip is what a node knows about its cluster. To choose a node for a client, use cluster.Gossip.
type Gossip struct {
	Members    []Member `json:"members"`
	ServerIP   string   `json:"serverIp"`
	ServerPort int      `json:"serverPort"`
}

// Member is one node of a cluster, with everything that a node reports about it. To connect to a node, cluster.Member
// is enough. The port of a protocol that the node does not accept is 0. Servers from version 20 on have one HTTP
// address, which is in ExternalHTTPIP and ExternalHTTPPort.
type Member struct {
	InstanceID            uuid.UUID `json:"instanceId"`
	TimeStamp             time.Time `json:"timeStamp"`
	State                 string    `json:"state"` // "Master", "Slave", "Leader", "Follower", ...
	Alive                 bool      `json:"isAlive"`
	ExternalTCPIP         string    `json:"externalTcpIp"`
	ExternalTCPPort       int       `json:"externalTcpPort"`
	ExternalSecureTCPPort int       `json:"externalSecureTcpPort"`
	InternalTCPIP         string    `json:"internalTcpIp"`
	InternalTCPPort       int       `json:"internalTcpPort"`
	InternalSecureTCPPort int       `json:"internalSecureTcpPort"`
	ExternalHTTPIP        string    `json:"externalHttpIp"`
	ExternalHTTPPort      int       `json:"externalHttpPort"`
	LastCommitPosition    int64     `json:"lastCommitPosition"`
	WriterCheckpoint      int64     `json:"writerCheckpoint"`
	ChaserCheckpoint      int64     `json:"chaserCheckpoint"`
	EpochPosition         int64     `json:"epochPosition"`
	EpochNumber           int       `json:"epochNumber"`
	EpochID               uuid.UUID `json:"epochId"`
	NodePriority          int       `json:"nodePriority"`
}

// Gossip returns what the node knows about its cluster. A single node before version 21.2 does not reply, unless it
// runs with GossipOnSingleNode. Gossip then returns ErrTimeout or a StatusError with the status 408.
func (a *Admin) Gossip(ctx context.Context) (Gossip, error) {
	var reply struct {
		Gossip
		Members []struct {
			Member
			EndPointIP   string `json:"httpEndPointIp"`
			EndPointPort int    `json:"httpEndPointPort"`
		} `json:"members"`
	}
	err := a.do(ctx, request{op: "gossip", method: http.MethodGet, path: "/gossip?format=json", into: &reply})
	found := reply.Gossip
	for _, m := range reply.Members {
		m.ExternalHTTPIP, m.ExternalHTTPPort = gossipdoc.HTTP{
			ExternalIP: m.ExternalHTTPIP, ExternalPort: m.ExternalHTTPPort, EndPointIP: m.EndPointIP, EndPointPort: m.EndPointPort,
		}.Address()
		found.Members = append(found.Members, m.Member)
	}
	return found, err
}

// Stats has the statistics of a node, as a tree of names. The names depend on the version of the server.
type Stats map[string]any

// Number returns a number from the tree. The names are the path to it, such as "proc", "mem".
func (s Stats) Number(names ...string) (n float64, ok bool) {
	var at any = map[string]any(s)
	for _, name := range names {
		below, isTree := at.(map[string]any)
		if !isTree {
			return 0, false
		}
		at = below[name]
	}
	n, ok = at.(float64)
	return n, ok
}

// Stats returns the statistics of the node.
func (a *Admin) Stats(ctx context.Context) (Stats, error) {
	var reply Stats
	err := a.do(ctx, request{op: "stats", method: http.MethodGet, path: "/stats", into: &reply})
	return reply, err
}

// Scavenge starts a scavenge, which can remove deleted and expired events from the disk of the node. It does not wait for
// the end. The server writes the result to the stream $scavenges. The user must be in $admins or $ops.
func (a *Admin) Scavenge(ctx context.Context) error {
	return a.do(ctx, request{op: "scavenge", method: http.MethodPost, path: "/admin/scavenge"})
}

// Shutdown shuts the node down. The user must be in $admins or $ops.
func (a *Admin) Shutdown(ctx context.Context) error {
	return a.do(ctx, request{op: "shutdown", method: http.MethodPost, path: "/admin/shutdown"})
}

// Projection has the state and the progress of a projection.
type Projection struct {
	Name           string  `json:"name"`
	Status         string  `json:"status"` // "Running", "Stopped", "Faulted (...)", or several of them with "/" between
	StateReason    string  `json:"stateReason"`
	Mode           string  `json:"mode"` // "Continuous", ...
	Version        int64   `json:"version"`
	Epoch          int64   `json:"epoch"`
	Position       string  `json:"position"`
	Progress       float64 `json:"progress"` // in percent; negative when the server does not know it
	LastCheckpoint string  `json:"lastCheckpoint"`
	Events         int64   `json:"eventsProcessedAfterRestart"`
	Buffered       int     `json:"bufferedEvents"`
	Writes         int     `json:"writesInProgress"`
	Reads          int     `json:"readsInProgress"`
}

// Running reports whether the projection runs.
func (p *Projection) Running() bool { return strings.Contains(p.Status, "Running") }

// projection is a Projection in the JSON of a server.
type projection struct {
	Projection
	Progress progress `json:"progress"`
}

func (p *projection) toProjection() Projection {
	p.Projection.Progress = float64(p.Progress)
	return p.Projection
}

// progress is a number, or a text such as "NaN" while the server does not know it. The text becomes -1.
type progress float64

func (p *progress) UnmarshalJSON(b []byte) error {
	if b[0] == '"' {
		*p = -1
		return nil
	}
	return json.Unmarshal(b, (*float64)(p))
}

// Projections returns all projections. It returns ErrNotFound when the server runs without projections.
func (a *Admin) Projections(ctx context.Context) ([]Projection, error) {
	var reply struct{ Projections []projection }
	err := a.do(ctx, request{op: "list projections", method: http.MethodGet, path: "/projections/any", into: &reply})
	if err != nil {
		return nil, err
	}
	found := make([]Projection, len(reply.Projections))
	for i := range reply.Projections {
		found[i] = reply.Projections[i].toProjection()
	}
	return found, nil
}

// Projection returns one projection with its statistics.
func (a *Admin) Projection(ctx context.Context, name string) (Projection, error) {
	var reply projection
	err := a.do(ctx, request{op: "get projection " + name, method: http.MethodGet, path: segments("projection", name), into: &reply})
	return reply.toProjection(), err
}

// ProjectionState returns the state of a projection as JSON, or the state of a partition if partition is not empty.
// System projections have no state, and the result is then empty.
func (a *Admin) ProjectionState(ctx context.Context, name, partition string) (json.RawMessage, error) {
	return a.projectionText(ctx, name, "state", partition)
}

// ProjectionResult returns the result of a projection, with the same parameters as ProjectionState.
func (a *Admin) ProjectionResult(ctx context.Context, name, partition string) (json.RawMessage, error) {
	return a.projectionText(ctx, name, "result", partition)
}

func (a *Admin) projectionText(ctx context.Context, name, what, partition string) (json.RawMessage, error) {
	path := segments("projection", name, what)
	if partition != "" {
		path += query("partition", partition)
	}
	var reply []byte
	err := a.do(ctx, request{op: what + " of projection " + name, method: http.MethodGet, path: path, into: &reply})
	return reply, err
}

// EnableProjection starts a projection.
func (a *Admin) EnableProjection(ctx context.Context, name string) error {
	return a.projectionCommand(ctx, name, "enable")
}

// DisableProjection stops a projection, which keeps its checkpoint and its results. The projection may continue for a
// moment after the reply.
func (a *Admin) DisableProjection(ctx context.Context, name string) error {
	return a.projectionCommand(ctx, name, "disable")
}

func (a *Admin) projectionCommand(ctx context.Context, name, command string) error {
	return a.do(ctx, request{op: command + " projection " + name, method: http.MethodPost, path: segments("projection", name, "command", command)})
}
