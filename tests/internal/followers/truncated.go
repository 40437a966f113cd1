package followers

import (
	"fmt"

	"github.com/stretchr/testify/require"
)

// truncate hides a percentage of the events in the stream, but never the last one. Followers that have not read them
// yet do not get them any more.
func (r *Run) truncate(percent int) {
	r.truncatedEvents = r.readWithTruncated()
	if len(r.truncatedEvents) < 2 {
		return
	}
	checkpoint := r.truncatedEvents[(len(r.truncatedEvents)-1)*percent/100].checkpoint
	number, _ := checkpoint.Number()
	r.tape.add(entry{kind: truncates, checkpoint: checkpoint, text: fmt.Sprintf("up to %v", checkpoint)})
	if err := r.direct.TruncateBefore(r.T.Context(), r.source.Stream, number+1); err != nil {
		r.problem("truncate: %v", err)
	}
}

// readWithTruncated returns all events of the source, including those that were truncated.
func (r *Run) readWithTruncated() []eventCopy {
	there := r.read()
	if len(r.truncatedEvents) == 0 {
		return there
	}
	all := r.truncatedEvents
	last := all[len(all)-1].checkpoint
	for i := range there {
		c, err := there[i].checkpoint.Compare(last)
		require.NoError(r.T, err)
		if c > 0 {
			return append(all, there[i:]...)
		}
	}
	return all
}

// addTruncation records that the events before a checkpoint need not be delivered any more.
func (c *checker) addTruncation(e *entry) string {
	at, err := c.index(e.checkpoint)
	if err != nil {
		return err.Error()
	}
	c.exited = max(c.exited, at)
	return ""
}
