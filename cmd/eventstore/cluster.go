package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// clusterNodes implements the cluster command.
type clusterNodes struct {
	httpConnection `embed:""`
	output         `embed:""`
}

type nodeRow struct {
	HTTP     string `json:"http"`
	TCP      string `json:"tcp,omitempty"`
	State    string `json:"state"`
	Alive    bool   `json:"alive"`
	Position *int64 `json:"position,omitempty"` // log position of the node's last commit
	Version  string `json:"version,omitempty"`  // set only for the node that answered the request
}

// Run prints the nodes listed in the server's gossip.
func (c *clusterNodes) Run(ctx context.Context, std stdio) error {
	return c.withAdmin(ctx, std, func(a *admin.Admin) error {
		info, err := a.Info(ctx)
		if err != nil {
			return err
		}

		gossip, err := a.Gossip(ctx)
		status, hasStatus := errors.AsType[*admin.StatusError](err)
		serverTimedOut := hasStatus && status.Status == http.StatusRequestTimeout
		if errors.Is(err, eventstore.ErrTimeout) || serverTimedOut {
			_, _ = fmt.Fprintln(std.err, "The server does not respond to gossip requests, which is normal for a standalone server before 21.2.")
			_, addr, _ := strings.Cut(a.URL(), "://")
			return printRows(c.output, std, nodeRow{HTTP: addr, State: info.State, Alive: true, Version: info.Version})
		}

		var rows []nodeRow
		for _, m := range gossip.Members {
			row := nodeRow{HTTP: hostPort(m.ExternalHTTPIP, m.ExternalHTTPPort), State: m.State, Alive: m.Alive, Position: &m.LastCommitPosition}
			row.TCP = hostPort(m.ExternalTCPIP, cmp.Or(m.ExternalTCPPort, m.ExternalSecureTCPPort))
			if row.HTTP == hostPort(gossip.ServerIP, gossip.ServerPort) {
				row.Version = info.Version
			}
			rows = append(rows, row)
		}

		slices.SortFunc(rows, func(a, b nodeRow) int { return cmp.Compare(a.HTTP, b.HTTP) })
		return errors.Join(err, printRows(c.output, std, rows...))
	})
}

// hostPort formats an address as host:port. It returns "" if port is 0.
func hostPort(host string, port int) string {
	if port == 0 {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(port))
}
