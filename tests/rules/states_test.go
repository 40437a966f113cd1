package rules

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

// May this cached state or snapshot be used? aggregates_test.go and snapshots_test.go bring the cases about through
// each API.
func TestWhichStateMayBeUsed(t *testing.T) {
	const (
		yes  = engine.Usable
		next = engine.Fallback
		last = engine.LastResort
		no   = engine.Refused
	)
	type (
		state    = engine.Candidate
		verdicts = []engine.Verdict
	)
	check := func(purposes []engine.Purpose, name string, c state, want verdicts) {
		var got verdicts
		for _, purpose := range purposes {
			got = append(got, engine.Judge(c, purpose))
		}
		require.Equal(t, want, got, name)
	}

	for name, row := range map[string]struct {
		state
		want verdicts
	}{ //                                                                           append, answer, continue
		"just read":                {state{Event: engine.Confirmed}, verdicts{yes, yes, yes}},
		"idle for a second":        {state{Event: engine.Remembered}, verdicts{no, yes, yes}},
		"from before a reconnect":  {state{Event: engine.Unchecked}, verdicts{no, no, yes}},
		"of deleted events":        {state{Event: engine.Gone}, verdicts{no, no, no}},
		"of events that were lost": {state{Event: engine.Contradicted}, verdicts{no, no, no}},
	} {
		check([]engine.Purpose{engine.ToAppend, engine.ToAnswer, engine.ToContinue}, "a cached state, "+name, row.state, row.want)
	}

	const snapshot, halfway, epoch = engine.Snapshot, engine.Halfway, engine.Epoch
	for name, row := range map[string]struct {
		state
		want verdicts
	}{ //                                                                           continue, replace events, show
		"a snapshot":                        {state{Source: snapshot}, verdicts{yes, yes, yes}},
		"of half a load":                    {state{Source: halfway}, verdicts{yes, yes, no}},
		"of another build":                  {state{Source: snapshot, Code: engine.OtherBuild}, verdicts{no, next, yes}},
		"of other event types":              {state{Source: snapshot, Code: engine.OtherEventTypes}, verdicts{no, last, no}},
		"of other event types, with a skip": {state{Source: snapshot, Code: engine.OtherEventTypes, IsPartial: true}, verdicts{no, no, no}},
		"of another Version":                {state{Source: snapshot, Code: engine.OtherVersion}, verdicts{no, no, no}},
		"whose event is deleted":            {state{Source: snapshot, Event: engine.Gone}, verdicts{no, no, yes}},
		"of another storage":                {state{Source: snapshot, Event: engine.Contradicted}, verdicts{no, no, no}},
		"whose event has another time":      {state{Source: snapshot, Event: engine.Namesake}, verdicts{no, last, no}},
		"an epoch":                          {state{Source: epoch}, verdicts{no, yes, yes}},
		"an epoch of another storage":       {state{Source: epoch, Event: engine.Contradicted}, verdicts{no, no, no}},
		"an epoch with another time":        {state{Source: epoch, Event: engine.Namesake}, verdicts{no, next, yes}},
		"an epoch with personal data":       {state{Source: epoch, IsPersonal: true}, verdicts{no, yes, no}},
	} {
		check([]engine.Purpose{engine.ToContinue, engine.ToReplaceEvents, engine.ToShow}, name, row.state, row.want)
	}
}
