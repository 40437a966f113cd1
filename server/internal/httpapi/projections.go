package httpapi

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/projections"
)

// projectionRoutes returns the routes that manage projections. As in EventStoreDB, these routes do not exist if
// projections are disabled.
func (a *api) projectionRoutes() []route {
	if a.projector == nil {
		return nil
	}

	get := func(path string, serve func(*call) response) route {
		return route{method: http.MethodGet, path: path, serve: serve, produces: jsonOnly}
	}
	list := (*call).listProjections
	none := func(c *call) response { return c.projectionList(nil) }
	one := func(path string, serve func(*call, *projections.State) response) route {
		return get("/projection/{name}"+path, withProjection(serve))
	}
	command := func(name string, do func(projection string) error) route {
		return route{method: http.MethodPost, path: "/projection/{name}/command/" + name, produces: jsonOnly, serve: projectionCommand(do)}
	}
	setEnabled := func(on bool) func(string) error {
		return func(projection string) error {
			a.projector.Switch(projection, on)
			return nil
		}
	}

	forUsers := requiring(signedIn,
		get("/projections/any", list), get("/projections/all-non-transient", list), get("/projections/continuous", list),
		get("/projections/onetime", none), get("/projections/transient", none),
		one("", func(c *call, p *projections.State) response {
			return c.json(http.StatusOK, c.projectionItem(p), neverCached...)
		}),
		one("/statistics", func(c *call, p *projections.State) response {
			return c.projectionList([]projections.State{*p})
		}),
		// These two routes reply with an empty body, because a system projection writes its results to streams.
		one("/state", (*call).projectionState), one("/result", (*call).projectionState),
		route{method: http.MethodGet, path: "/projection/{name}/query", serve: withProjection((*call).projectionQuery)},
		command("enable", setEnabled(true)), command("disable", setEnabled(false)), command("abort", setEnabled(false)), command("reset", a.projector.Reset),
		route{method: http.MethodPost, path: "/projections/continuous", consumes: anyMedia, serve: rejectScript},
		route{method: http.MethodPut, path: "/projection/{name}/query", consumes: anyMedia, serve: rejectScript},
	)

	forOperators := requiring(operators,
		one("/config", (*call).projectionConfig),
		route{method: http.MethodDelete, path: "/projection/{name}", produces: jsonOnly, serve: withProjection((*call).deleteProjection)},
	)
	if a.since(core.Generation20) {
		forOperators = append(forOperators, route{
			method: http.MethodPost, path: "/projections/restart", consumes: anyMedia, produces: jsonOnly, allow: operators, serve: (*call).restartProjections,
		})
	}

	return slices.Concat(forUsers, forOperators)
}

// rejectScript rejects a request to create or update a JavaScript projection, which this server cannot run.
func rejectScript(*call) response {
	const text = "The embedded server has only the system projections. Use a real server for projections in JavaScript."
	return response{status: http.StatusNotImplemented, media: mediaPlain, body: []byte(text)}
}

var neverCached = []string{"Cache-Control", "max-age=0, no-cache, must-revalidate", "Vary", "Accept"}

// withProjection returns a handler that looks up the projection named in the path and passes it to serve. The handler
// replies with 404 if there is no such projection.
func withProjection(serve func(*call, *projections.State) response) func(*call) response {
	return func(c *call) response {
		known := c.projector.States()
		for i := range known {
			if known[i].Name == c.params[0] {
				return serve(c, &known[i])
			}
		}
		return noProjection
	}
}

var noProjection = response{status: http.StatusNotFound, media: mediaPlain, body: []byte("Not Found")}

// deleteRejected is the error that an administrator gets for trying to delete a system projection.
var deleteRejected = response{
	status: http.StatusInternalServerError, reason: "Failed", media: mediaPlain,
	body: []byte("We currently don't allow for the deletion of System Projections."),
}

// projectionItem is the JSON form of a projection's status and statistics.
type projectionItem struct {
	CoreProcessingTime int64   `json:"coreProcessingTime"`
	Version            int64   `json:"version"`
	Epoch              int64   `json:"epoch"`
	EffectiveName      string  `json:"effectiveName"`
	Writes             int     `json:"writesInProgress"`
	Reads              int     `json:"readsInProgress"`
	Partitions         int     `json:"partitionsCached"`
	Status             string  `json:"status"`
	StateReason        string  `json:"stateReason"`
	Name               string  `json:"name"`
	Mode               string  `json:"mode"`
	Position           string  `json:"position"`
	Progress           float64 `json:"progress"`
	LastCheckpoint     string  `json:"lastCheckpoint"`
	Events             int64   `json:"eventsProcessedAfterRestart"`
	StatusURL          string  `json:"statusUrl"`
	StateURL           string  `json:"stateUrl"`
	ResultURL          string  `json:"resultUrl"`
	QueryURL           string  `json:"queryUrl"`
	ResultStreamURL    any     `json:"resultStreamUrl,omitempty"` // system projections have none, so null or omitted
	EnableURL          string  `json:"enableCommandUrl"`
	DisableURL         string  `json:"disableCommandUrl"`
	CheckpointStatus   string  `json:"checkpointStatus"`
	Buffered           int     `json:"bufferedEvents"`
	PendingBefore      int     `json:"writePendingEventsBeforeCheckpoint"`
	PendingAfter       int     `json:"writePendingEventsAfterCheckpoint"`
}

func (c *call) projectionItem(p *projections.State) projectionItem {
	url := c.url("/projection/" + p.Name) // system projection names need no escaping
	return projectionItem{
		Version:         p.Version,
		Epoch:           p.Epoch,
		EffectiveName:   p.Name,
		Partitions:      1,
		Status:          p.Status(),
		Name:            p.Name,
		Mode:            "Continuous",
		Position:        p.Position.String(),
		Progress:        p.Progress,
		LastCheckpoint:  p.Checkpoint.String(),
		Events:          p.Events,
		StatusURL:       url,
		StateURL:        url + "/state",
		ResultURL:       url + "/result",
		QueryURL:        url + "/query%3Fconfig=yes",
		ResultStreamURL: c.null,
		EnableURL:       url + "/command/enable",
		DisableURL:      url + "/command/disable",
	}
}

func (c *call) listProjections() response { return c.projectionList(c.projector.States()) }

func (c *call) projectionList(list []projections.State) response {
	items := []projectionItem{}
	for i := range list {
		items = append(items, c.projectionItem(&list[i]))
	}

	return c.json(http.StatusOK, struct {
		Projections []projectionItem `json:"projections"`
	}{items}, neverCached...)
}

func (c *call) projectionState(p *projections.State) response {
	position := fmt.Sprintf(`{"$c":%d,"$p":%d}`, p.Position.Commit, p.Position.Prepare)
	return response{status: http.StatusOK, media: mediaJSON, header: append([]string{"Es-Position", position}, neverCached...)}
}

func (c *call) projectionConfig(*projections.State) response {
	return c.json(http.StatusOK, struct {
		messageID
		Emit           bool `json:"emitEnabled"`
		Handled        int  `json:"checkpointHandledThreshold"`
		UnhandledBytes int  `json:"checkpointUnhandledBytesThreshold"`
		Pending        int  `json:"pendingEventsThreshold"`
		Batch          int  `json:"maxWriteBatchLength"`
	}{c.messageID(typeProjectionConfig), true, 4000, 10_000_000, 5000, 500}, neverCached...)
}

// projectionCommand returns a handler that runs do on the projection named in the path. Only administrators may use it.
func projectionCommand(do func(projection string) error) func(*call) response {
	return withProjection(func(c *call, p *projections.State) response {
		if !c.user.IsAdmin() {
			return notAuthorized
		}

		if err := do(p.Name); err != nil {
			return response{status: http.StatusServiceUnavailable, media: mediaPlain, body: []byte(err.Error())}
		}

		return c.json(http.StatusOK, struct {
			messageID
			Name string `json:"name"`
		}{c.messageID(typeProjectionUpdated), p.Name})
	})
}

func (c *call) restartProjections() response {
	c.projector.Restart()
	return c.json(http.StatusOK, textRestarting)
}

// textRestarting is the reply to a request to restart groups or projections.
const textRestarting = "Restarting"

var notAuthorized = response{status: http.StatusUnauthorized, reason: "Not Authorized", media: mediaPlain, body: []byte("Not authorized")}

// deleteProjection always fails, because this server has only system projections, which cannot be deleted.
func (c *call) deleteProjection(*projections.State) response {
	if !c.user.IsAdmin() {
		return notAuthorized
	}
	return deleteRejected
}
