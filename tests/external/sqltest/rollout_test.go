package sqltest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/manual"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Two replicas go to a new schema, back, and after its removal to the new schema again. Meanwhile events are written, each
// ready pod is queried, one key is held, and a process is killed at each step.
func TestRolloutToANewSchema(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, replica{LeaseTTL: leaseTTL})
	d.writeSpecial("bad")
	defer d.repeat(func(context.Context) { d.write(3) })() //nolint:contextcheck // an interrupted append would be a fault
	d.startReady(1)
	d.startReady(1)

	require.NoError(t, d.roll(1, 2), "the rollout")
	require.NoError(t, d.roll(2, 1), "the rollback")
	d.remove(2)
	require.NoError(t, d.roll(1, 2), "the rollout of a version that was removed")
	d.remove(1)
	d.replaceActive(2)
	require.NoError(t, d.err())
}

// A new table is empty at first. After a rollback, the old table is complete up to the point where its pods have ended.
func TestRolloutFindsAPodThatServesBeforeCatchUp(t *testing.T) {
	t.Parallel()
	for name, versions := range map[string][]version{"rollout": {1}, "rollback": {2, 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, replica{LeaseTTL: leaseTTL})
			for _, v := range versions {
				d.write(10)
				for len(d.pods) > 0 {
					d.end(d.pods[0], syscall.SIGTERM)
				}
				d.startReady(v)
			}
			require.NoError(t, d.err())
			d.template.IsAlwaysReady = true
			d.beginCatchUp(2)
			require.ErrorContains(t, d.err(), "version 2: a query saw a partial table")
		})
	}
}

// roll replaces the two pods of one version with two of another, and always keeps one ready.
func (d *deployment) roll(from, to version) error {
	first, openGate := d.beginCatchUp(to)
	d.end(first, syscall.SIGKILL) // in the middle of a transaction
	first = d.start(to)
	d.replaceActive(from)
	d.await("a probe", func() bool { return first.rounds.Load() > 0 })
	require.False(d.t, first.isReady.Load(), "the pod is still catching up; the first fault is %v", d.err())
	openGate()
	d.await("the first new pod", first.isReady.Load)

	d.end(d.active(from), syscall.SIGTERM) // now both versions serve
	d.end(d.start(to), syscall.SIGKILL)    // at its start
	d.startReady(to)
	d.replaceActive(to)
	d.end(d.active(from), syscall.SIGKILL) // the last old pod leaves its lease behind
	for _, p := range d.pods {
		require.Equal(d.t, to, p.version)
		d.awaitCurrent(p)
	}
	return d.err()
}

// beginCatchUp starts a pod that cannot catch up until the gate is opened, and returns when it has been probed.
func (d *deployment) beginCatchUp(v version) (p *pod, openGate func()) {
	backlog := testenv.ByLane[int64](300, 3000)
	d.write(backlog)
	openGate = d.closeGate(v)
	d.write(backlog)
	p = d.start(v)
	d.awaitHandlerAtGate()
	d.await("a probe", func() bool { return p.rounds.Load() > 0 })
	return p, openGate
}

// replaceActive kills the pod that has the lease of a version, and starts another.
func (d *deployment) replaceActive(v version) {
	d.end(d.active(v), syscall.SIGKILL)
	d.awaitCurrent(d.startReady(v))
}

// remove executes the page's commands that remove a version. The process is killed after the first of them, its successor
// after the first two, and so on.
func (d *deployment) remove(v version) {
	r := d.template
	text := codeOfThePage(d.t, "DROP TABLE") + codeOfThePage(d.t, deleteCommand)
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(text, "v1", fmt.Sprint("v", v))), "\n")
	hasTable := func() bool { return d.isTrue(`SELECT to_regclass($1) IS NOT NULL`, fmt.Sprint("nights_v", v)) }
	hasRows := func() bool {
		return d.isTrue(`SELECT EXISTS (SELECT FROM checkpoints WHERE name LIKE $1)`, "%"+v.name()+"%")
	}
	require.True(d.t, hasTable())
	require.NotEmpty(d.t, d.streamsOf(v))
	for i := range lines {
		r.Removal = lines[:i+1]
		p, _ := d.spawn(r)
		p.Kill()
		require.Error(d.t, p.Wait())
		require.Equal(d.t, hasTable(), hasRows(), "after %q, the table and its checkpoint must both exist or both be gone", lines[i])
	}
	require.False(d.t, hasTable())
	require.Empty(d.t, d.streamsOf(v))
}

// streamsOf returns the streams that have events, and the name of a version in their own name.
func (d *deployment) streamsOf(v version) (names []string) {
	for e, err := range d.client.ReadAll(d.t.Context(), eventstore.Start, eventstore.StreamRegexp(`^[^$].*`+v.name()), eventstore.RawLinks()) {
		require.NoError(d.t, err)
		names = append(names, e.Event.Stream)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, err := d.client.LastEvent(d.t.Context(), name)
		if err != nil {
			require.ErrorIs(d.t, err, eventstore.ErrStreamNotFound)
		}
		return err != nil
	})
}

// codeOfThePage returns the first block of code in the page about rebuilds that contains a string.
func codeOfThePage(t *testing.T, text string) string {
	t.Helper()
	return manual.Code(t, "how-to/own-tables.md", text)
}
