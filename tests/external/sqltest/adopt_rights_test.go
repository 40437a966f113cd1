package sqltest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/manual"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Without any one permission of the page, the way to the fix of a poison event has an error or a warning that names the object.
func TestEachPermissionOfThePageIsNeeded(t *testing.T) {
	t.Parallel()
	plain := setting{dialect: "26.1", stream: eventstore.AllStreams}
	split := setting{dialect: "26.1", stream: eventstore.AllStreams, partitions: 2}
	inFastLane := map[setting][]permission{plain: grantsOf(t, "GRANT USAGE")} // the others need seconds to show
	inFullLane := map[setting][]permission{plain: plain.permissions(t), split: split.permissions(t)}
	for s, permissions := range testenv.ByLane(inFastLane, inFullLane) {
		for _, missing := range permissions {
			t.Run(fmt.Sprintf("%d partitions, %s %s", s.partitions, missing.action, missing.object), func(t *testing.T) {
				t.Parallel()
				a := newAdoption(t, s)
				a.grant(slices.DeleteFunc(s.permissions(t), func(p permission) bool { return p == missing }))
				err := a.adopt()
				if err == nil {
					err = a.survivePoison()
				}
				if missing.action == "USAGE" { // PostgreSQL leaves the schema out of the search path
					require.ErrorContains(t, err, "table checkpoints does not exist")
					return
				}
				require.ErrorContains(t, err, "denied")
				require.Regexp(t, `[ "]`+regexp.QuoteMeta(missing.object)+`[ "\\]`, err.Error())
			})
		}
	}
}

func TestWaitForVerifyAndRepairNeedTheirPermissions(t *testing.T) {
	t.Parallel()
	s := setting{dialect: "26.1", stream: eventstore.AllStreams}
	t.Run("to read the streams", func(t *testing.T) {
		t.Parallel()
		a := newAdoption(t, s)
		a.grant(slices.Concat(s.permissions(t), grantsOf(t, "GRANT DELETE")))
		require.NoError(t, a.adopt())
		waited, verified, repaired := a.waitVerifyAndRepair()
		require.ErrorIs(t, waited, eventstore.ErrAccessDenied)
		require.ErrorIs(t, verified, eventstore.ErrAccessDenied)
		require.ErrorIs(t, repaired, eventstore.ErrAccessDenied)
	})
	t.Run("to delete rows", func(t *testing.T) {
		testenv.FullLaneOnly(t) // both try again for 10 s
		t.Parallel()
		a := newAdoption(t, s)
		a.grant(s.permissions(t))
		a.setDefaultReaders(adopter)
		require.NoError(t, a.adopt())
		waited, verified, repaired := a.waitVerifyAndRepair()
		require.NoError(t, waited)
		require.ErrorContains(t, verified, "permission denied for table balances")
		require.ErrorContains(t, repaired, "permission denied for table balances")
	})
}

// The other tests take the permissions apart. This one passes the page's text to PostgreSQL and to a shell.
func TestAdoptionWithTheCommandsAsTheyAreWritten(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	pg.Need(t)
	folder := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../../../cmd/eventstore", "-o", filepath.Join(folder, "eventstore")).CombinedOutput()
	require.NoError(t, err, string(out))

	a := newAdoption(t, setting{dialect: "26.1", stream: eventstore.AllStreams, partitions: 2})
	shell := exec.CommandContext(a.ctx, "sh", "-ec", manual.Code(t, rightsPage, "'$all'")+manual.Code(t, rightsPage, "partition-0"))
	target := strings.Replace(targetOf(a.server, a.dialect), "//", "//admin:changeit@", 1)
	shell.Env = append(os.Environ(), "PATH="+folder, "GOEVENTSTORE_URL="+target)
	out, err = shell.CombinedOutput()
	require.NoError(t, err, string(out))
	a.exec(manual.Code(t, rightsPage, "GRANT USAGE"))
	require.NoError(t, a.adopt())
	require.NoError(t, a.survivePoison())

	a.exec(manual.Code(t, rightsPage, "GRANT DELETE"))
	a.setDefaultReaders(adopter)
	require.NoError(t, errors.Join(a.waitVerifyAndRepair()))
	require.NoError(t, context.Cause(a.ctx), "no warning tells of a permission")
}

// permission is one privilege of a GRANT, such as SELECT on checkpoints, or one flag of an ACL, such as --read on $all.
type permission struct{ action, object string }

// permissions returns those that the page asks for, apart from those of WaitFor, Verify and Repair.
func (s setting) permissions(t *testing.T) []permission {
	t.Helper()
	all := slices.Concat(grantsOf(t, "GRANT USAGE"), aclsOf(t, "'$all'"))
	if s.partitions > 0 {
		all = append(all, aclsOf(t, "partition-0")...)
	}
	followed := slices.Index(all, permission{"--read", eventstore.AllStreams})
	all[followed].object = s.stream
	return all
}

var (
	grantLine = regexp.MustCompile(`^GRANT ([A-Z, ]+) ON ([\w ]+) TO billing;( --.*)?\n`)
	aclLine   = regexp.MustCompile(`^eventstore streams acl '?([^' ]+)'?((?: --[a-z-]+ billing)+)( #.*)?\n`)
)

// grantsOf returns the permissions in the block of SQL that contains a string.
func grantsOf(t *testing.T, text string) (all []permission) {
	t.Helper()
	for line := range strings.Lines(manual.Code(t, rightsPage, text)) {
		match := grantLine.FindStringSubmatch(line)
		require.NotNil(t, match, line)
		for privilege := range strings.SplitSeq(match[1], ", ") {
			all = append(all, permission{privilege, match[2]})
		}
	}
	return all
}

// aclsOf returns the permissions in the block of commands that contains a string.
func aclsOf(t *testing.T, text string) (all []permission) {
	t.Helper()
	for line := range strings.Lines(manual.Code(t, rightsPage, text)) {
		match := aclLine.FindStringSubmatch(line)
		require.NotNil(t, match, line)
		for flag := range strings.FieldsSeq(strings.ReplaceAll(match[2], adopter, "")) {
			all = append(all, permission{flag, match[1]})
		}
	}
	return all
}

func (a *adoption) grant(permissions []permission) {
	for _, p := range permissions {
		if !strings.HasPrefix(p.action, "--") {
			a.exec(fmt.Sprintf("GRANT %s ON %s TO %s", p.action, p.object, adopter))
			continue
		}
		m, err := a.root.Metadata(a.ctx, p.object)
		require.NoError(a.t, err)
		if m.ACL == nil {
			m.ACL = new(eventstore.ACL)
		}
		lists := map[string]*[]string{"--read": &m.ACL.Read, "--write": &m.ACL.Write, "--meta-read": &m.ACL.MetaRead, "--meta-write": &m.ACL.MetaWrite}
		require.Contains(a.t, lists, p.action)
		*lists[p.action] = []string{adopter}
		_, err = a.root.SetMetadata(a.ctx, p.object, m.Version, m)
		require.NoError(a.t, err)
	}
}

// setDefaultReaders sets default ACLs that leave everything to administrators, except that some users may read user streams.
func (a *adoption) setDefaultReaders(users ...string) {
	admins := []string{"$admins"}
	system := eventstore.ACL{Read: admins, Write: admins, Delete: admins, MetaRead: admins, MetaWrite: admins}
	user := system
	user.Read = slices.Concat(admins, users)
	require.NoError(a.t, a.root.SetSystemSettings(a.ctx, eventstore.SystemSettings{UserStreams: &user, SystemStreams: &system}))
}

// createAdopter creates the role in the shared server. Its privileges are separate in each database.
var createAdopter = sync.OnceValue(func() error {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, shared.Source("postgres"))
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "CREATE ROLE "+adopter+" LOGIN")
	return errors.Join(err, conn.Close(ctx))
})
