package pgxstore

import "sync"

// parameterTypes is what a store remembers about the parameters of statements. It is safe for concurrent use.
type parameterTypes struct {
	queued typeCache // for encoding the arguments of Tx.Queue
	direct typeCache // for examining the arguments that pgx encodes
}

func (t *parameterTypes) forget() {
	t.queued.forget()
	t.direct.forget()
}

// typeCache has the types of the parameters of statements, by their SQL. The zero value is empty.
type typeCache struct {
	mu     sync.Mutex
	byText map[string][]uint32
}

func (c *typeCache) of(text string) []uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byText[text]
}

func (c *typeCache) remember(text string, types []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byText == nil || len(c.byText) == maxStatements {
		c.byText = make(map[string][]uint32)
	}
	c.byText[text] = types
}

func (c *typeCache) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byText = nil
}
