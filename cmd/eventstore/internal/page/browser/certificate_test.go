package browser_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/page"
	"github.com/goeventstore/eventstore/internal/cli/devserver"
)

// The server of "eventstore dev --tls" has a new certificate in a new file after each start.
func TestANewCertificateAsksForARestart(t *testing.T) {
	chromium := findChromium(t)
	dev, err := devserver.Start(t.Context(), devserver.Config{Port: new(0), TLS: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, dev.Close()) })
	port := int(netip.MustParseAddrPort(dev.Address()).Port())

	target, err := eventstore.ParseTarget(dev.ConnectionString())
	require.NoError(t, err)
	target.User = ""
	target.Password = ""
	anonymous, err := eventstore.Connect(t.Context(), target.String(), quiet)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, anonymous.Close()) })

	web := httptest.NewServer(page.New(page.Config{
		Client: func(context.Context) (*eventstore.Client, error) { return anonymous, nil },
		Admin: func(context.Context, string, string) (*admin.Admin, error) {
			return nil, errors.New("this test has no HTTP API")
		},
	}))
	t.Cleanup(web.Close)

	restart := func() error {
		if err := dev.Close(); err != nil {
			return err
		}
		next, err := devserver.Start(t.Context(), devserver.Config{Port: &port, TLS: true})
		if err == nil {
			dev = next
		}
		return err
	}
	runRule(t, chromium, "certificate", "gRPC", web.URL, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var o order
		err := json.NewDecoder(r.Body).Decode(&o)
		if err == nil && o.Do == "restart" {
			err = restart()
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
}
