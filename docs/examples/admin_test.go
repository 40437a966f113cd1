package examples_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
)

// The code of how-to/admin.md.

func printInfo(ctx context.Context, connectionString string) error {
	a, err := admin.New(connectionString) // such as "kurrentdb://admin:changeit@db.example:2113?tlsCAFile=ca.pem"
	if err != nil {
		return err
	}
	info, err := a.Info(ctx)
	if err != nil {
		return err
	}
	fmt.Println(info.Version, info.State)
	return nil
}

func setUpUsers(ctx context.Context, a *admin.Admin, billingPassword, opsPassword string) error {
	err := a.CreateUser(ctx, admin.NewUser{Login: "billing", FullName: "Billing service", Password: billingPassword})
	if err != nil {
		return err
	}
	return a.ResetPassword(ctx, "ops", opsPassword)
}

func startCategories(ctx context.Context, a *admin.Admin) error {
	p, err := a.Projection(ctx, "$by_category")
	if err != nil {
		return err
	}
	if !p.Running() {
		return a.EnableProjection(ctx, "$by_category")
	}
	return nil
}

func deployTotals(ctx context.Context, a *admin.Admin, source string) error {
	err := a.CreateProjection(ctx, "totals", source, admin.CreateProjectionOptions{Emit: true})
	if errors.Is(err, admin.ErrConflict) {
		return a.UpdateProjection(ctx, "totals", source, admin.UpdateProjectionOptions{})
	}
	return err
}

func letBillersWriteInvoices(ctx context.Context, client *eventstore.Client) error {
	acl := &eventstore.ACL{Write: []string{"billers"}}
	_, err := client.SetMetadata(ctx, "invoices", eventstore.Any, eventstore.StreamMetadata{ACL: acl})
	return err
}

func printLagOfGroups(ctx context.Context, a *admin.Admin, out io.Writer) error {
	groups, err := a.Groups(ctx)
	if err != nil {
		return err
	}
	for _, g := range groups {
		parked, isKnown := g.Parked()
		fmt.Fprintln(out, g.Stream, g.Name, "lag:", g.Lag(), "parked:", parked, "known:", isKnown)
	}
	return nil
}

func printAndReplayParked(ctx context.Context, a *admin.Admin, out io.Writer) error {
	parked, err := a.Parked(ctx, "orders", "billing", 100)
	if err != nil {
		return err
	}
	for _, m := range parked {
		fmt.Fprintf(out, "%d %s %q\n", m.Number, m.EventType, m.Reason)
	}
	return a.ReplayParked(ctx, "orders", "billing")
}

func TestInspectingAGroupAndReplayingItsParkedMessage(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	a, client := srv.Admin(t), srv.Client(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := client.AppendOne(ctx, "orders", eventstore.Any, eventstore.JSONEvent("placed", 1))
	require.NoError(t, err)
	require.NoError(t, persistent.Create(ctx, client, "orders", "billing", persistent.DefaultSettings()))

	var out strings.Builder
	require.NoError(t, printLagOfGroups(ctx, a, &out))
	require.Equal(t, "orders billing lag: 1 parked: 0 known: true\n", out.String())

	worker, err := persistent.Join(ctx, client, persistent.Config{Stream: "orders", Group: "billing"})
	require.NoError(t, err)
	defer worker.Close()
	m, err := worker.Recv(ctx)
	require.NoError(t, err)
	require.NoError(t, m.Nack(ctx, persistent.ActionPark, "no price"))
	require.Eventually(t, func() bool {
		count, err := a.ParkedCount(ctx, "orders", "billing")
		return err == nil && count == 1
	}, 30*time.Second, 10*time.Millisecond)

	out.Reset()
	require.NoError(t, printAndReplayParked(ctx, a, &out))
	require.Regexp(t, "^0 placed .*no price", out.String())
	m, err = worker.Recv(ctx)
	require.NoError(t, err)
	require.Equal(t, "placed", m.Event.Type)
}

func TestAdminAcceptsTheConnectionStringOfAClient(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.TLS())
	require.NoError(t, printInfo(t.Context(), srv.GRPCURL()))
}

func TestDeployingAProjectionThatExists(t *testing.T) {
	var updated atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if updated.Store(r.Method == http.MethodPut); r.Method == http.MethodPost {
			w.WriteHeader(http.StatusConflict)
		}
	}))
	defer srv.Close()
	a, err := admin.New(srv.URL)
	require.NoError(t, err)
	require.NoError(t, deployTotals(t.Context(), a, "fromAll()"))
	require.True(t, updated.Load())
}

func TestChangingThePasswordOfAService(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	ctx, a, client := t.Context(), srv.Admin(t), srv.Client(t)
	require.NoError(t, letBillersWriteInvoices(ctx, client))
	appendAs := func(login string) error {
		_, err := client.AppendOne(ctx, "invoices", eventstore.Any, eventstore.JSONEvent("issued", 1), eventstore.As(login, login+"-password"))
		return err
	}
	for _, login := range []string{"billing", "billing-2"} {
		require.NoError(t, a.CreateUser(ctx, admin.NewUser{Login: login, FullName: "Billing", Groups: []string{"billers"}, Password: login + "-password"}))
		require.NoError(t, appendAs(login))
		require.NoError(t, appendAs("billing"), "an old instance")
	}
	require.NoError(t, a.DisableUser(ctx, "billing"))
	require.NoError(t, appendAs("billing-2"))
	require.ErrorIs(t, appendAs("billing"), eventstore.ErrNotAuthenticated)
}

func TestThePageAboutAdministration(t *testing.T) {
	ctx, a := t.Context(), eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.Projections()).Admin(t)
	require.NoError(t, setUpUsers(ctx, a, "first", "second"))
	require.NoError(t, setUpUsers(ctx, a, "first", "second"), "the user exists with the same password")
	require.ErrorIs(t, setUpUsers(ctx, a, "other", "second"), admin.ErrConflict)

	require.NoError(t, a.DisableProjection(ctx, "$by_category"))
	require.NoError(t, startCategories(ctx, a))
	p, err := a.Projection(ctx, "$by_category")
	require.NoError(t, err)
	require.True(t, p.Running())
}

// The embedded server runs no queries, so a mock has the state.
func TestReadingTheStateOfAPartition(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI == "/projection/balances/state?partition=account-7" {
			fmt.Fprint(w, `{"cents": 500}`)
		}
	}))
	defer srv.Close()
	ctx := t.Context()
	a, err := admin.New(srv.URL)
	require.NoError(t, err)

	state, err := a.ProjectionState(ctx, "balances", "account-7")
	require.NoError(t, err)
	require.JSONEq(t, `{"cents": 500}`, string(state))
	state, err = a.ProjectionState(ctx, "balances", "account-8")
	require.NoError(t, err)
	require.Empty(t, state)
}
