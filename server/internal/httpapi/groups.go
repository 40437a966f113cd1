package httpapi

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// groupStatus returns the status for a result.
func (c *call) groupStatus(r groupservice.Result, success int) int {
	switch r {
	case groupservice.Success:
		return success
	case groupservice.AlreadyExists:
		return http.StatusConflict
	case groupservice.DoesNotExist:
		return http.StatusNotFound
	case groupservice.AccessDenied:
		return http.StatusUnauthorized
	case groupservice.Failed:
		if c.since(core.Generation2310) {
			return http.StatusBadRequest
		}
	}
	return http.StatusInternalServerError
}

// groupConnection is a consumer of a group.
type groupConnection struct {
	From          string             `json:"from"`
	User          string             `json:"username"`
	PerSecond     int                `json:"averageItemsPerSecond"`
	Processed     int64              `json:"totalItemsProcessed"`
	SinceMeasured int64              `json:"countSinceLastMeasurement"`
	Extra         []groupMeasurement `json:"extraStatistics"`
	Slots         int                `json:"availableSlots"`
	InFlight      int                `json:"inFlightMessages"`
	Name          string             `json:"connectionName,omitempty"`
}

// groupMeasurement is one of the extra statistics of a group.
type groupMeasurement struct {
	Key   string `json:"key"`
	Value int    `json:"value"`
}

func (a *api) groupRoutes() []route {
	group := "/subscriptions/{stream}/{group}"
	of := func(method, path string, serve func(*call) response, takes []string) route {
		return route{method: method, path: path, consumes: takes, produces: jsonOnly, serve: serve}
	}
	change := allowed(operators,
		of(http.MethodPut, group, (*call).createGroup, jsonOnly),
		of(http.MethodPost, group, (*call).updateGroup, jsonOnly),
		of(http.MethodDelete, group, (*call).deleteGroup, nil),
		of(http.MethodPost, group+"/replayParked", (*call).replayParked, nil),
	)
	if a.since(core.Generation20) {
		change = append(change, allowed(operators, of(http.MethodPost, "/subscriptions/restart", (*call).restartGroups, nil))...)
	}
	routes := slices.Concat(
		allowed(consume, a.messageRoutes(group)...),
		allowed(signedIn,
			of(http.MethodGet, "/subscriptions", atLeader((*call).listGroups), nil),
			of(http.MethodGet, "/subscriptions/{stream}", atLeader((*call).listGroups), nil),
			of(http.MethodGet, group+"/info", atLeader((*call).groupInfo), nil),
		),
		change,
	)
	for i := range routes {
		routes[i].serve = withGroups(routes[i].serve)
	}
	return append(routes, a.parkedRoutes()...)
}

// withGroups refuses requests while a new leader has not loaded its groups.
func withGroups(serve func(*call) response) func(*call) response {
	return func(c *call) response {
		if c.host.State() == quorum.Master && !c.groups.Running() {
			return response{status: http.StatusServiceUnavailable}
		}
		return serve(c)
	}
}

// atLeader answers from the groups of the leader, because a real follower forwards the request.
func atLeader(serve func(*call, *groupservice.Service) response) func(*call) response {
	return func(c *call) response {
		service := c.host.LeaderGroups()
		if service == nil || !service.Running() {
			return response{status: http.StatusServiceUnavailable}
		}
		return serve(c, service)
	}
}

// changeGroup calls change, waits for the result and replies with it.
func (c *call) changeGroup(success int, t messageType, change func(done groupservice.Done), header ...string) response {
	type outcome struct {
		result groupservice.Result
		reason string
	}
	known := make(chan outcome, 1) // so that the writer does not block
	change(func(result groupservice.Result, reason string) { known <- outcome{result, reason} })
	var o outcome
	select {
	case o = <-known:
	case <-c.node.RepliesEnded():
		return response{status: http.StatusServiceUnavailable}
	}
	return c.json(c.groupStatus(o.result, success), struct {
		ID     uuid.UUID           `json:"correlationId"`
		Reason string              `json:"reason"`
		Result groupservice.Result `json:"result"`
		messageID
	}{uuid.New(), o.reason, o.result, c.messageID(t)}, header...)
}

func (c *call) createGroup() response {
	s, refusal := c.groupSettings()
	if refusal != nil {
		return *refusal
	}
	return c.changeGroup(http.StatusCreated, typeGroupCreated, func(done groupservice.Done) {
		c.groups.Create(c.user, s.toSettings(c.params[0], c.params[1]), done)
	}, c.groupLocation()...)
}

func (c *call) updateGroup() response {
	s, refusal := c.groupSettings()
	if refusal != nil {
		return *refusal
	}
	return c.changeGroup(http.StatusOK, typeGroupUpdated, func(done groupservice.Done) {
		c.groups.Update(c.user, s.toSettings(c.params[0], c.params[1]), done)
	}, c.groupLocation()...)
}

// groupLocation returns the Location header of replies to create and update requests. The names are not escaped, as on
// a real server.
func (c *call) groupLocation() []string {
	return []string{"Location", c.url("/subscriptions/" + c.params[0] + "/" + c.params[1])}
}

func (c *call) deleteGroup() response {
	return c.changeGroup(http.StatusOK, typeGroupDeleted, func(done groupservice.Done) {
		c.groups.Delete(c.user, c.params[0], c.params[1], done)
	})
}

// replayParked sends the parked messages of a group again. ?stopAt=n limits them, as in versions from 20 on.
func (c *call) replayParked() response {
	stopAt := int64(-1)
	if given := c.URL.Query().Get("stopAt"); given != "" {
		var ok bool
		if stopAt, ok = parseNumber(given); !ok || stopAt < 0 {
			return response{status: http.StatusBadRequest, reason: "stopAt should be a properly formed number"}
		}
	}
	return c.changeGroup(http.StatusOK, typeGroupReplayed, func(done groupservice.Done) {
		done(c.groups.Replay(c.user, c.params[0], c.params[1], stopAt))
	})
}

// groupLinks has the addresses of a group.
type groupLinks struct {
	parked, messages, info, replay string
}

func (c *call) groupLinks(s *groups.Settings) groupLinks {
	stream, group := escaped(s.Stream), escaped(s.Group)
	path := c.url("/subscriptions/" + stream + "/" + group)
	return groupLinks{
		parked:   c.url("/streams/%24persistentsubscription-" + stream + "::" + group + "-parked"),
		messages: path + "/1", info: path + "/info", replay: path + "/replayParked",
	}
}

// listGroups replies with all groups, or those of a stream.
func (c *call) listGroups(service *groupservice.Service) response {
	type summary struct {
		Links     []hrefRel `json:"links"`
		Stream    string    `json:"eventStreamId"`
		Group     string    `json:"groupName"`
		Parked    string    `json:"parkedMessageUri"`
		Messages  string    `json:"getMessagesUri"`
		Status    string    `json:"status"`
		PerSecond int       `json:"averageItemsPerSecond"`
		Processed int64     `json:"totalItemsProcessed"`
		groupPositions
		Connections int `json:"connectionCount"`
		InFlight    int `json:"totalInFlightMessages"`
	}
	all := []summary{}
	stream := ""
	if len(c.params) > 0 {
		stream = c.params[0]
	}
	known := service.AllStats(stream)
	for i := range known {
		g := &known[i]
		links := c.groupLinks(&g.Settings)
		all = append(all, summary{
			[]hrefRel{{links.info, "detail"}},
			g.Settings.Stream, g.Settings.Group, links.parked, links.messages, g.Status, g.PerSecond,
			g.Total, c.groupPositions(g), len(g.Consumers), c.totalInFlight(g),
		})
	}
	if len(c.params) > 0 && len(all) == 0 {
		return c.json(http.StatusNotFound, all)
	}
	return c.json(http.StatusOK, all)
}

// groupPositions has the last checkpoint of a group, and the last event that it knows. From 21.6 on they are strings too,
// which are null for "none", and the number is then 0. A group on $all has positions as its strings in each dialect.
type groupPositions struct {
	LastProcessed     int64 `json:"lastProcessedEventNumber"`
	LastProcessedText any   `json:"lastCheckpointedEventPosition,omitempty"`
	LastKnown         int64 `json:"lastKnownEventNumber"`
	LastKnownText     any   `json:"lastKnownEventPosition,omitempty"`
}

func (c *call) groupPositions(g *groups.Stats) groupPositions {
	p := groupPositions{g.Checkpoint, c.null, g.LastKnown, c.null}
	if !c.since(core.Generation2110) && g.Settings.Log == nil {
		return p
	}
	if p.LastProcessed = max(g.Checkpoint, 0); g.CheckpointText != "" {
		p.LastProcessedText = g.CheckpointText
	}
	if p.LastKnown = max(g.LastKnown, 0); g.LastKnownText != "" {
		p.LastKnownText = g.LastKnownText
	}
	return p
}

// totalInFlight returns the number of outstanding messages, and from 20.6 on without those that were taken over HTTP.
func (c *call) totalInFlight(g *groups.Stats) int {
	if !c.since(core.Generation20) {
		return g.InFlight
	}
	return g.SlotsInUse()
}

// anonymousName is the user name of a consumer without credentials.
const anonymousName = "anonymous"

func (c *call) groupInfo(service *groupservice.Service) response {
	g, ok := service.Stats(c.params[0], c.params[1])
	if !ok {
		return response{status: http.StatusNotFound, media: mediaJSON}
	}
	links := c.groupLinks(&g.Settings)
	connections := []groupConnection{}
	for i := range g.Consumers {
		one := &g.Consumers[i]
		connection := groupConnection{
			From: one.From, User: cmp.Or(one.User, anonymousName), PerSecond: one.PerSecond, Processed: one.Total,
			SinceMeasured: one.SinceLast, Extra: []groupMeasurement{}, Slots: one.Free, InFlight: one.InFlight, Name: one.Name,
		}
		for _, m := range one.Measured {
			connection.Extra = append(connection.Extra, groupMeasurement(m))
		}
		connections = append(connections, connection)
	}
	var outstanding, parked any
	if c.since(core.Generation20) {
		outstanding = g.InFlight
	}
	if c.since(core.Generation2110) || g.Settings.Log != nil {
		parked = service.ParkedCount(c.params[0], c.params[1])
	}
	return c.json(http.StatusOK, struct {
		Links         []hrefRel     `json:"links"`
		Config        groupSettings `json:"config"`
		Stream        string        `json:"eventStreamId"`
		Group         string        `json:"groupName"`
		Status        string        `json:"status"`
		PerSecond     int           `json:"averageItemsPerSecond"`
		Parked        string        `json:"parkedMessageUri"`
		Messages      string        `json:"getMessagesUri"`
		Processed     int64         `json:"totalItemsProcessed"`
		SinceMeasured int64         `json:"countSinceLastMeasurement"`
		groupPositions
		ReadBuffer  int               `json:"readBufferCount"`
		LiveBuffer  int               `json:"liveBufferCount"`
		RetryBuffer int               `json:"retryBufferCount"`
		InFlight    int               `json:"totalInFlightMessages"`
		Outstanding any               `json:"outstandingMessagesCount,omitempty"` // a number, from 20.6 on
		Connections []groupConnection `json:"connections"`
		ParkedCount any               `json:"parkedMessageCount,omitempty"` // a number, from 21.6 on
	}{
		[]hrefRel{{links.info, "detail"}, {links.replay, "replayParked"}},
		c.fromSettings(&g.Settings), g.Settings.Stream, g.Settings.Group, g.Status, g.PerSecond,
		links.parked, links.messages, g.Total, g.SinceLast, c.groupPositions(&g), g.Buffered,
		g.Aside, g.Retrying, c.totalInFlight(&g), outstanding, connections, parked,
	})
}
