// Package gossipdoc defines the keys of the gossip document, in which a server describes the nodes of its cluster in
// reply to GET /gossip?format=json.
package gossipdoc

import "strings"

// IsLeader reports whether a node with this state leads its cluster. The gossip document spells the state in title
// case, and GET /info in lower case.
func IsLeader(state string) bool {
	return strings.EqualFold(state, "leader") || strings.EqualFold(state, "master")
}

// HTTP has the keys for the HTTP address of a node. Servers before 20.6 send externalHttpIp and externalHttpPort, and
// later ones httpEndPointIp and httpEndPointPort.
type HTTP struct {
	ExternalIP   string `json:"externalHttpIp"`
	ExternalPort int    `json:"externalHttpPort"`
	EndPointIP   string `json:"httpEndPointIp"`
	EndPointPort int    `json:"httpEndPointPort"`
}

// Address returns the host and port that the server has sent.
func (h HTTP) Address() (host string, port int) {
	if h.EndPointIP != "" && h.EndPointPort != 0 {
		return h.EndPointIP, h.EndPointPort
	}
	return h.ExternalIP, h.ExternalPort
}
