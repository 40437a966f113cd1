package swarm

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// trace has what has happened in a run up to its first finding. It is safe for concurrent use.
type trace struct {
	mu      sync.Mutex
	lines   []string
	finding string // "RULE: DETAILS"
}

func (t *trace) record(format string, args ...any) {
	line := time.Now().Format("04:05.000 ") + fmt.Sprintf(format, args...)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.finding == "" {
		t.lines = append(t.lines, line)
	}
}

func (t *trace) fail(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.finding == "" {
		t.finding = fmt.Sprintf(format, args...)
	}
}

// rule returns the rule that the run has broken, or "".
func (t *trace) rule() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	rule, _, _ := strings.Cut(t.finding, ":")
	return rule
}

func (t *trace) isSound() bool { return t.rule() == "" }
