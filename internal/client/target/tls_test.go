package target

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
)

func TestTLSFilesAsPeopleSaveThem(t *testing.T) {
	certText, keyText := certs.New(t, "user")
	cert, key := certs.Save(t, certs.UTF16(certText)), certs.Save(t, certs.UTF16(keyText))
	c, err := (&TLS{CA: cert, UserCert: cert, UserKey: key}).Config()
	require.NoError(t, err)
	require.NotNil(t, c.RootCAs)
	require.Equal(t, "user", c.Certificates[0].Leaf.Subject.CommonName)

	for want, settings := range map[string]TLS{
		"key tlsCA: " + key + " contains a private key":        {CA: key},
		"key userCertFile: " + key + " contains a private key": {UserCert: key, UserKey: key},
		"key userKeyFile: " + cert + " contains a certificate": {UserCert: cert, UserKey: cert},
		"key userKeyFile must be the path of a file":           {UserCert: cert, UserKey: string(keyText)},
	} {
		_, err := settings.Config()
		require.ErrorIs(t, err, transport.ErrArgument)
		require.ErrorContains(t, err, want)
	}
	_, err = (&TLS{CA: cert + ".missing"}).Config()
	require.ErrorIs(t, err, transport.ErrArgument)
	require.ErrorIs(t, err, fs.ErrNotExist)
}
