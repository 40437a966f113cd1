package admin_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestAServerWithoutHTTPSGetsAdviceThatWorks(t *testing.T) {
	plain := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).HTTPURL()
	listUsers := func(target string) error {
		a, err := admin.New(target, eventstore.WithCredentials("admin", "changeit"))
		require.NoError(t, err)
		_, err = a.Users(t.Context())
		return err
	}
	require.ErrorContains(t, listUsers(strings.Replace(plain, "http:", "https:", 1)), "use http://host:port")
	require.NoError(t, listUsers(plain))
}
