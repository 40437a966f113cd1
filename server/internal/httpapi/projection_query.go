package httpapi

import (
	"net/http"
	"strings"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/projections"
)

// projectionQueries maps a system projection to the query text that the API reports for it. A projection that is not
// listed has an empty query.
var projectionQueries = map[string]string{
	"$by_category":        "first\r\n-",
	"$stream_by_category": "first\r\n-",
	"$by_correlation_id":  `{"correlationIdProperty":"$correlationId"}`,
}

// projectionQuery replies with a projection's query text. With ?config=yes, it adds the projection's configuration.
func (c *call) projectionQuery(p *projections.State) response {
	query := projectionQueries[p.Name]
	if config := strings.ToLower(c.URL.Query().Get("config")); config != "yes" && config != "true" && config != "1" {
		return response{status: http.StatusOK, media: "application/javascript", header: neverCached, body: []byte(query)}
	}

	type options struct {
		Folds bool `json:"definesFold"`
		Links bool `json:"includeLinks,omitempty"`
	}
	type definition struct {
		AllEvents  bool     `json:"allEvents"`
		AllStreams bool     `json:"allStreams"`
		Categories []string `json:"categories"`
		Events     []string `json:"events"`
		Streams    []string `json:"streams"`
		Options    options  `json:"options"`
	}
	type newerFields struct {
		Tracked     bool   `json:"trackEmittedStreams"`
		Checkpoints bool   `json:"checkpointsEnabled"`
		Type        string `json:"type"`
	}
	type output struct {
		Result string `json:"resultStreamName"`
	}

	answer := struct {
		messageID
		Name  string `json:"name"`
		Query string `json:"query"`
		Emit  bool   `json:"emitEnabled"`
		*newerFields
		Definition definition `json:"definition"`
		Output     output     `json:"outputConfig"`
	}{
		messageID: c.messageID(typeProjectionQuery), Name: p.Name, Query: query, Emit: true,
		Definition: definition{true, true, []string{}, []string{}, []string{}, options{true, p.Name != "$by_event_type"}},
		Output:     output{"$projections-" + p.Name + "-result"},
	}
	if c.since(core.Generation20) {
		answer.newerFields = &newerFields{false, true, "Continuous"}
	}
	return c.json(http.StatusOK, answer, neverCached...)
}
