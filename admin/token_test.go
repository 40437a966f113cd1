package admin_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

func token(text string, err error) eventstore.Option {
	return eventstore.WithTokenFunc(func(context.Context) (string, error) { return text, err })
}

func TestEachRequestGetsAToken(t *testing.T) {
	calls := 0
	a := canned(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, `{"state": "`+r.Header.Get("Authorization")+`"}`)
	}, eventstore.WithTokenFunc(func(context.Context) (string, error) {
		calls++
		return "t" + strconv.Itoa(calls) + "\r\n", nil
	}))
	for _, want := range []string{"Bearer t1", "Bearer t2"} {
		info, err := a.Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, info.State)
	}
}

func TestARefusedToken(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer valid" || r.URL.Path != "/subscriptions" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}
	require.ErrorIs(t, canned(t, serve, token("valid", nil)).Scavenge(t.Context()), eventstore.ErrAccessDenied)
	require.ErrorIs(t, canned(t, serve, token("expired", nil)).Scavenge(t.Context()), eventstore.ErrNotAuthenticated)
}

func TestNoRequestWithoutAValidToken(t *testing.T) {
	for says, option := range map[string]eventstore.Option{
		"WithTokenFunc: EOF":      token("", io.EOF),
		"visible ASCII":           token("", nil),
		"without the word Bearer": token("Bearer s3cret", nil),
		"the function is nil":     eventstore.WithTokenFunc(nil),
		"broken":                  eventstore.WithTokenFunc(func(context.Context) (string, error) { panic("broken") }),
	} {
		err := canned(t, func(http.ResponseWriter, *http.Request) { t.Error("the server got a request") }, option).Ping(t.Context())
		require.ErrorContains(t, err, says)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestATokenNeedsTLS(t *testing.T) {
	for _, target := range []string{"http://node", "kurrentdb://node?tls=false", "gossip://node?tls=true&gossip=http"} {
		_, err := admin.New(target, token("t", nil))
		require.ErrorIs(t, err, eventstore.ErrArgument, target)
		require.ErrorContains(t, err, "use TLS")
	}
	_, err := admin.New("kurrentdb://node", token("t", nil))
	require.NoError(t, err)
}

func TestALoginForOneCall(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, `{"state": "`+r.Header.Get("Authorization")+`"}`)
	}
	withPassword, withToken := canned(t, echo), canned(t, echo, token("own", nil))
	for _, test := range []struct {
		a    *admin.Admin
		want string
	}{
		{withPassword.AsToken("ann\n"), "Bearer ann"},
		{withPassword.As("a", "b"), "Basic YTpi"},
		{withToken.AsToken("ann"), "Bearer ann"},
		{withToken.AsToken("ann").As("a", "b"), "Basic YTpi"},
		{withPassword, "Basic bWU6c2VjcmV0"},
		{withToken, "Bearer own"},
	} {
		info, err := test.a.Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, test.want, info.State)
	}
	for _, a := range []*admin.Admin{withToken.AsToken("Bearer s3cret"), withToken.AsToken(""), withToken.As("", "s3cret"), withToken.As("", "")} {
		err := a.Ping(t.Context())
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.NotContains(t, err.Error(), "s3cret")
	}
	require.NotContains(t, fmt.Sprintf("%+v %#v", *withToken.AsToken("s3cret"), *withToken.As("a", "s3cret")), "s3cret")
}
