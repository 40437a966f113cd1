package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/gossipdoc"
)

// Member is a node of a cluster, with the addresses that a client needs in order to connect to it. For everything else
// that gossip reports, such as log positions, use admin.Member.
type Member struct {
	State  string // as the node spells it: Master, Slave, Leader, Follower, ...
	Alive  bool   // a dead node keeps the last state that was seen
	TCP    string // host:port for plain connections, "" when the node does not accept them
	Secure string // host:port for TLS, "" when the node does not accept it
	HTTP   string // host:port for HTTP and gRPC, "" when it is not known
}

// Limits on the size of a gossip document. A real cluster has a few members, of about 600 bytes each.
const (
	maxDocument = 1 << 20
	maxMembers  = 256
)

// gossipDocument is the reply to GET /gossip?format=json. It declares only the keys that the client needs, so that
// servers can change the other keys without breaking the client.
type gossipDocument struct {
	Members []struct {
		State                 string `json:"state"`
		IsAlive               bool   `json:"isAlive"`
		ExternalTCPIP         string `json:"externalTcpIp"`
		ExternalTCPPort       int    `json:"externalTcpPort"`
		ExternalSecureTCPPort int    `json:"externalSecureTcpPort"`
		Version               string `json:"esVersion"` // sent by servers from 23.10 on
		gossipdoc.HTTP
	} `json:"members"`
}

// guarantees describes what all live nodes promise for writes. The first field is set if a request is atomic even when
// the leader fails. The second is set if the requests of a connection are processed in order.
type guarantees struct{ whole, ordered bool }

// parse decodes a JSON gossip document into the cluster's members and their guarantees for writes.
func parse(b []byte) ([]Member, guarantees, error) {
	var d gossipDocument
	if err := json.Unmarshal(b, &d); err != nil {
		return nil, guarantees{}, fmt.Errorf("the reply is not a gossip document: %w", err)
	}
	if err := checkCount(len(d.Members)); err != nil {
		return nil, guarantees{}, err
	}

	members := make([]Member, len(d.Members))
	for i, m := range d.Members {
		members[i] = Member{
			State:  m.State,
			Alive:  m.IsAlive,
			TCP:    address(m.ExternalTCPIP, m.ExternalTCPPort),
			Secure: address(m.ExternalTCPIP, m.ExternalSecureTCPPort),
			HTTP:   address(m.Address()),
		}
	}
	return members, d.writeGuarantees(), nil
}

func checkCount(members int) error {
	switch {
	case members == 0:
		return errors.New("the reply has no members")
	case members > maxMembers:
		return fmt.Errorf("the reply has %d members, but the limit is %d", members, maxMembers)
	}
	return nil
}

func (d *gossipDocument) writeGuarantees() guarantees {
	var nodes, newer, older int
	for _, m := range d.Members {
		// Skip dead members and those in the state "Manager". A manager serves no clients. Gossip also uses that
		// state as a placeholder for a seed address that has not replied yet.
		if !m.IsAlive || m.State == "Manager" {
			continue
		}
		nodes++

		var major, minor int
		_, err := fmt.Sscanf(m.Version, "%d.%d", &major, &minor)
		isAtLeast2310 := major > 23 || major == 23 && minor >= 10
		if err == nil && isAtLeast2310 {
			newer++
		} else if m.EndPointIP == "" && !slices.Contains([]string{"Leader", "PreLeader", "Follower"}, m.State) {
			older++ // the node is older than 20.6, which added httpEndPointIp and these state names
		}
	}
	return guarantees{whole: nodes > 0 && newer == nodes, ordered: nodes > 0 && older == nodes}
}

// address joins host and port into host:port. It returns "" if they do not form a valid address.
func address(host string, port int) string {
	if host == "" || port < 1 || port > 65535 || strings.ContainsAny(host, "/@?# \t\r\n") {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// String returns the member's address and state.
func (m Member) String() string {
	return fmt.Sprintf("%s (%q)", cmp.Or(m.TCP, m.Secure, m.HTTP, "a member without an address"), m.State)
}

// canonicalState translates a node state to the name that servers from 20.6 on use, such as Master to Leader.
func canonicalState(state string) string {
	switch state {
	case "Master":
		return "Leader"
	case "PreMaster":
		return "PreLeader"
	case "Slave":
		return "Follower"
	}
	return state
}
