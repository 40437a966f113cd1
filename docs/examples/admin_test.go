package examples_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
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
	_, err := client.SetMetadata(ctx, "invoices", eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Write: []string{"billers"}}})
	require.NoError(t, err)
	appendAs := func(login string) error {
		_, err := client.AppendOne(ctx, "invoices", eventstore.Any, eventstore.JSONEvent("issued", 1), eventstore.As(login, login+"-password"))
		return err
	}
	for _, login := range []string{"billing", "billing-2"} {
		require.NoError(t, a.CreateUser(ctx, admin.NewUser{Login: login, FullName: "Billing", Groups: []string{"billers"}, Password: login + "-password"}))
		require.NoError(t, appendAs(login))
		require.NoError(t, appendAs("billing"), "an old replica")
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
