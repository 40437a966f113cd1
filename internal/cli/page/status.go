package page

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/cli/health"
)

const (
	maxItems = 500 // in the reply of status. Problems are first
	maxNotes = 20  // in that reply
)

// shownReport is a health.Report for the browser.
type shownReport struct {
	Time       time.Time   `json:"time"`
	Items      []shownItem `json:"items"`
	Total      int         `json:"total"`    // of items, with those that are left out
	Problems   int         `json:"problems"` // among all items
	Notes      []string    `json:"notes"`
	Hint       string      `json:"hint,omitempty"`
	Incomplete bool        `json:"incomplete"`
}

// shownItem is a health.Item for the browser. Unknown values are omitted.
type shownItem struct {
	Kind             health.Kind `json:"kind"`
	Name             string      `json:"name"`
	Stream           string      `json:"stream,omitempty"`
	CheckpointStream string      `json:"checkpointStream,omitempty"`
	Verdict          string      `json:"verdict"`
	Problem          bool        `json:"isProblem"`
	Detail           string      `json:"detail,omitempty"`
	Lag              *int64      `json:"lag,string,omitempty"`
	LagIsLowerBound  bool        `json:"lagIsLowerBound,omitempty"`
	LagAtMost        *int64      `json:"lagAtMost,string,omitempty"`
	OldestWaiting    time.Time   `json:"oldestWaiting,omitzero"`
	Consumers        *int        `json:"consumers,omitempty"`
	Parked           *int64      `json:"parked,string,omitempty"`
	Failures         []string    `json:"failures,omitempty"`
}

// status returns what is wrong on the server, as far as the user may see it.
func (h *handler) status(ctx context.Context, q *request) (any, error) {
	s := health.Server{
		Client: q.client, CallOptions: []eventstore.CallOption{q.option()},
		Admin: func(ctx context.Context) (*admin.Admin, error) { return h.cfg.Admin(ctx, q.user, q.password) },
	}
	if h.cfg.AnyNode != nil {
		s.AnyNode = func(ctx context.Context) (*admin.Admin, error) { return h.cfg.AnyNode(ctx, q.user, q.password) }
	}
	report, err := q.checker.Check(ctx, s)
	return showReport(report), err
}

func showReport(report health.Report) shownReport {
	shown := shownReport{Time: report.Time, Items: []shownItem{}, Total: len(report.Items), Notes: []string{}, Hint: report.Hint, Incomplete: report.Incomplete}
	for i, item := range report.Items {
		if item.Problem {
			shown.Problems++
		}
		if i < maxItems {
			var failures []string
			for _, f := range item.Failures {
				failures = append(failures, cut(f.String(), maxName))
			}
			shown.Items = append(shown.Items, shownItem{
				Kind: item.Kind, Name: cut(item.Name, maxName), Stream: cut(item.Stream, maxName), CheckpointStream: cut(item.CheckpointStream, maxName),
				Verdict: item.Verdict, Problem: item.Problem, Detail: cut(item.Detail, maxName),
				Lag: item.Lag, LagIsLowerBound: item.LagIsLowerBound, LagAtMost: item.LagAtMost, OldestWaiting: item.OldestWaiting,
				Consumers: item.Consumers, Parked: item.Parked, Failures: failures,
			})
		}
	}
	for _, note := range report.Notes[:min(len(report.Notes), maxNotes)] {
		shown.Notes = append(shown.Notes, cut(note, maxName))
	}
	return shown
}
