package container

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestACertificateEnablesAuthorization(t *testing.T) {
	for args, noAuth := range map[string]string{
		"--tls-cert /c --tls-key /k":                "false",
		"--dialect 26.1 --tls-cert=/c --tls-key=/k": "false",
		"--no-auth --tls-cert /c --tls-key /k":      "true",
	} {
		got, err := start{args: args}.translate()
		require.NoError(t, err)
		require.Equal(t, noAuth, effective(got.Flags)["--no-auth"], args)
	}
}

func TestSecurityUnderAMisspelledPrefixIsNotIgnored(t *testing.T) {
	const certs = "--tls-cert /c --tls-key /k"
	for s, want := range map[start]string{
		{env: "KURRENT_INSECURE=false"}:                                   "KURRENT_INSECURE asks for security, but has no effect: rename it to KURRENTDB_INSECURE",
		{env: `Kurrent__Insecure="False"`}:                                "Kurrent__Insecure",
		{env: "KURRENT_DB_CERTIFICATE_FILE=/c"}:                           "rename it to KURRENTDB_CERTIFICATE_FILE",
		{env: "EVENT_STORE_ALLOW_ANONYMOUS_STREAM_ACCESS=false"}:          "EVENT_STORE_ALLOW_ANONYMOUS_STREAM_ACCESS",
		{env: "ESDB_AUTHENTICATION_TYPE=ldaps"}:                           "ESDB_AUTHENTICATION_TYPE",
		{env: "EVENTSTOREDB_DEFAULT_OPS_PASSWORD=s3cret"}:                 "EVENTSTOREDB_DEFAULT_OPS_PASSWORD",
		{env: "KURRENT_DEFAULT_ADMIN_PASSWORD=s3cret", args: certs}:       "KURRENT_DEFAULT_ADMIN_PASSWORD",
		{env: "KURRENT_DEFAULT_ADMIN_PASSWORD=s3cret KURRENTDB_DEV=true"}: "KURRENT_DEFAULT_ADMIN_PASSWORD",
	} {
		_, err := s.translate()
		require.ErrorContains(t, err, want, s)
		require.NotContains(t, err.Error(), "s3cret")
	}

	// These variables may be an application's, or ask for what the server does anyway.
	for _, s := range []start{
		{env: "ESDB_URL=esdb://db ESDB_INSECURE=true KURRENT_CERTIFICATE_FILE= INSECURE=false"},
		{env: "ESDB_INSECURE=false ESDB_CERTIFICATE_FILE=/ca.pem ESDB_DEFAULT_ADMIN_PASSWORD=changeit", args: certs},
		{env: "ESDB_INSECURE=false", args: "--no-auth=false"},
		{env: "KURRENTDB_INSECURE=true ESDB_DEFAULT_ADMIN_PASSWORD=s3cret"},
	} {
		_, err := s.translate()
		require.NoError(t, err, s)
	}
}
