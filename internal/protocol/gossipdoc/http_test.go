package gossipdoc_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/gossipdoc"
)

func TestAddress(t *testing.T) {
	for name, document := range map[string]string{
		"before 20.6":        `{"externalHttpIp": "n1", "externalHttpPort": 2113}`,
		"from 20.6 on":       `{"httpEndPointIp": "n1", "httpEndPointPort": 2113}`,
		"both":               `{"externalHttpIp": "n0", "externalHttpPort": 1, "httpEndPointIp": "n1", "httpEndPointPort": 2113}`,
		"one without a port": `{"externalHttpIp": "n1", "externalHttpPort": 2113, "httpEndPointIp": "n0"}`,
	} {
		var h gossipdoc.HTTP
		require.NoError(t, json.Unmarshal([]byte(document), &h))
		host, port := h.Address()
		require.Equal(t, "n1", host, name)
		require.Equal(t, 2113, port, name)
	}
}
