package server

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// unreadable is a store that cannot look up one stream while failing is set.
type unreadable struct {
	store.Store
	stream  string
	failing atomic.Bool
}

func (u *unreadable) Head(stream string, at int64) (store.Head, error) {
	if stream == u.stream && u.failing.Load() {
		return store.Head{}, errors.New("input/output error")
	}
	return u.Store.Head(stream, at)
}

// runWithUnreadable starts a server whose store can be made to fail for one stream.
func runWithUnreadable(t *testing.T, stream string) (*node, *unreadable) {
	t.Helper()
	memory, err := core.OpenStore("")
	require.NoError(t, err)
	log := &unreadable{Store: memory, stream: stream}

	network := memnet.New()
	cfg := Config{Listen: network.Listen}.withDefaults()
	s, err := start(&cfg, log)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return &node{Server: s, network: network}, log
}

func TestAGroupKeepsRunningIfItsReplacementCannotStart(t *testing.T) {
	for name, replace := range map[string]func(*testing.T, *node){
		"update": func(t *testing.T, n *node) {
			t.Helper()
			answer := managed(func(done groupservice.Done) { n.groups.Update(adminUser, usualGroup("s"), done) })
			require.Equal(t, groupservice.Failed, answer.result)
		},
		"restart": func(t *testing.T, n *node) {
			t.Helper()
			require.Error(t, n.groups.Restart())
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, log := runWithUnreadable(t, "$persistentsubscription-s::g-checkpoint")
			n.group(t, usualGroup("s"))
			m := n.peer(t).connect("s", 1)

			log.failing.Store(true)
			replace(t, n)
			log.failing.Store(false)

			require.Equal(t, 1, n.groups.Count())
			n.peer(t).appended("s", core.ExpectAny, "a")
			m.gets(got{subject: "0@s"})
		})
	}
}

// The leader of a cluster serves its groups even if loading has failed, and the next change stores only those that run.
func TestAGroupThatCannotBeLoadedDoesNotEraseTheOthers(t *testing.T) {
	n, log := runWithUnreadable(t, "$persistentsubscription-damaged::g-checkpoint")
	n.group(t, usualGroup("damaged"))
	n.group(t, usualGroup("healthy"))

	n.groups.StopAll()
	log.failing.Store(true)
	require.Error(t, n.groups.Load())
	log.failing.Store(false)
	n.group(t, usualGroup("new"))

	n.groups.StopAll()
	require.NoError(t, n.groups.Load())
	require.Len(t, n.groups.AllStats("healthy"), 1)
}
