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

// groupStatus converts the result of a group operation to an HTTP status code.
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

// groupConnection is the JSON form of the statistics of one consumer in a group.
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

// groupMeasurement is one entry in a consumer's "extraStatistics" list.
type groupMeasurement struct {
	Key   string `json:"key"`
	Value int    `json:"value"`
}

func (a *api) groupRoutes() []route {
	group := "/subscriptions/{stream}/{group}"
	newRoute := func(method, path string, serve func(*call) response, consumes []string) route {
		return route{method: method, path: path, consumes: consumes, produces: jsonOnly, serve: serve}
	}

	change := requiring(operators,
		newRoute(http.MethodPut, group, (*call).createGroup, jsonOnly),
		newRoute(http.MethodPost, group, (*call).updateGroup, jsonOnly),
		newRoute(http.MethodDelete, group, (*call).deleteGroup, nil),
		newRoute(http.MethodPost, group+"/replayParked", (*call).replayParked, nil),
	)
	if a.since(core.Generation20) {
		change = append(change, requiring(operators, newRoute(http.MethodPost, "/subscriptions/restart", (*call).restartGroups, nil))...)
	}

	routes := slices.Concat(
		requiring(mayConsume, a.messageRoutes(group)...),
		requiring(signedIn,
			newRoute(http.MethodGet, "/subscriptions", atLeader((*call).listGroups), nil),
			newRoute(http.MethodGet, "/subscriptions/{stream}", atLeader((*call).listGroups), nil),
			newRoute(http.MethodGet, group+"/info", atLeader((*call).groupInfo), nil),
		),
		change,
	)
	for i := range routes {
		routes[i].serve = withGroups(routes[i].serve)
	}

	return append(routes, a.parkedRoutes()...)
}

// withGroups wraps a handler so that it replies with 503 while a newly elected leader is still loading its groups.
func withGroups(serve func(*call) response) func(*call) response {
	return func(c *call) response {
		if c.host.State() == quorum.Master && !c.groups.Running() {
			return response{status: http.StatusServiceUnavailable}
		}
		return serve(c)
	}
}

// atLeader wraps a handler so that it reads the leader's groups, even on a follower. This imitates EventStoreDB, where
// a follower forwards the request to the leader.
func atLeader(serve func(*call, *groupservice.Service) response) func(*call) response {
	return func(c *call) response {
		service := c.host.LeaderGroups()
		if service == nil || !service.Running() {
			return response{status: http.StatusServiceUnavailable}
		}
		return serve(c, service)
	}
}

// changeGroup starts an asynchronous operation on a group, waits for it to finish and replies with its result.
func (c *call) changeGroup(success int, t messageType, change func(done groupservice.Done), header ...string) response {
	type outcome struct {
		result groupservice.Result
		reason string
	}
	outcomes := make(chan outcome, 1) // buffered, so that reporting the result never blocks the log writer
	change(func(result groupservice.Result, reason string) { outcomes <- outcome{result, reason} })

	var o outcome
	select {
	case o = <-outcomes:
	case <-c.node.RepliesStopped():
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
	s, rejection := c.groupSettings()
	if rejection != nil {
		return *rejection
	}

	return c.changeGroup(http.StatusCreated, typeGroupCreated, func(done groupservice.Done) {
		c.groups.Create(c.user, s.toSettings(c.params[0], c.params[1]), done)
	}, c.groupLocation()...)
}

func (c *call) updateGroup() response {
	s, rejection := c.groupSettings()
	if rejection != nil {
		return *rejection
	}

	return c.changeGroup(http.StatusOK, typeGroupUpdated, func(done groupservice.Done) {
		c.groups.Update(c.user, s.toSettings(c.params[0], c.params[1]), done)
	}, c.groupLocation()...)
}

// groupLocation returns the Location header for a created or updated group. EventStoreDB does not escape the stream and
// group names in this header, so neither do we.
func (c *call) groupLocation() []string {
	return []string{"Location", c.url("/subscriptions/" + c.params[0] + "/" + c.params[1])}
}

func (c *call) deleteGroup() response {
	return c.changeGroup(http.StatusOK, typeGroupDeleted, func(done groupservice.Done) {
		c.groups.Delete(c.user, c.params[0], c.params[1], done)
	})
}

// replayParked redelivers a group's parked messages. As in EventStoreDB 20 and later, ?stopAt=n limits the replay to
// the messages before number n in the parked stream.
func (c *call) replayParked() response {
	stopAt := int64(-1)
	if given := c.URL.Query().Get("stopAt"); given != "" {
		var ok bool
		if stopAt, ok = parseNumber(given); !ok || stopAt < 0 {
			return response{status: http.StatusBadRequest, reason: "stopAt should be a properly formed number"}
		}
	}

	return c.changeGroup(http.StatusOK, typeGroupReplayed, func(done groupservice.Done) {
		result, reason := c.groups.Replay(c.user, c.params[0], c.params[1], stopAt)
		done(result, reason)
	})
}

// groupLinks holds the URLs that replies about a group link to.
type groupLinks struct {
	parked, messages, info, replay string
}

func (c *call) groupLinks(s *groups.Settings) groupLinks {
	stream, group := escaped(s.Stream), escaped(s.Group)
	path := c.url("/subscriptions/" + stream + "/" + group)
	return groupLinks{
		parked:   c.url("/streams/%24persistentsubscription-" + stream + "::" + group + "-parked"),
		messages: path + "/1",
		info:     path + "/info",
		replay:   path + "/replayParked",
	}
}

// listGroups replies with a summary of each group. If the path names a stream, only that stream's groups are listed.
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

// groupPositions is the part of a JSON reply that shows a persistent subscription's progress: its last checkpoint and
// the last event that it has seen. Each is given as a number, and in some replies also as a string.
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

	// From 21.6 on, and for any group on $all, add the positions as strings. If the group has no position yet, leave
	// the string unset and report the number 0.
	p.LastProcessed = max(g.Checkpoint, 0)
	if g.CheckpointText != "" {
		p.LastProcessedText = g.CheckpointText
	}
	p.LastKnown = max(g.LastKnown, 0)
	if g.LastKnownText != "" {
		p.LastKnownText = g.LastKnownText
	}
	return p
}

// totalInFlight returns the number of messages that were delivered but not yet acknowledged. From 20.6 on, messages
// fetched over HTTP do not count.
func (c *call) totalInFlight(g *groups.Stats) int {
	if !c.since(core.Generation20) {
		return g.InFlight
	}
	return g.SlotsInUse()
}

// anonymousName is the user name reported for a consumer that did not authenticate.
const anonymousName = "anonymous"

func (c *call) groupInfo(service *groupservice.Service) response {
	g, ok := service.Stats(c.params[0], c.params[1])
	if !ok {
		return response{status: http.StatusNotFound, media: mediaJSON}
	}

	links := c.groupLinks(&g.Settings)
	connections := []groupConnection{}
	for i := range g.Consumers {
		consumer := &g.Consumers[i]
		connection := groupConnection{
			From:          consumer.From,
			User:          cmp.Or(consumer.User, anonymousName),
			PerSecond:     consumer.PerSecond,
			Processed:     consumer.Total,
			SinceMeasured: consumer.SinceLast,
			Extra:         []groupMeasurement{},
			Slots:         consumer.Free,
			InFlight:      consumer.InFlight,
			Name:          consumer.Name,
		}
		for _, m := range consumer.Measured {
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
		g.LiveBuffered, g.Retrying, c.totalInFlight(&g), outstanding, connections, parked,
	})
}
