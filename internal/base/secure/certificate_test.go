package secure_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/secure"
)

func TestAPrivateCertificateGetsAdviceOnEachSystem(t *testing.T) {
	explain := func(cause error) string {
		return secure.ExplainCertificate(&tls.CertificateVerificationError{Err: cause}, "node")
	}
	require.Contains(t, explain(x509.UnknownAuthorityError{}), "signed by an unknown authority; set tlsCA or RootCAs")
	onMacOS := errors.New("x509: “node” certificate is not standards compliant")
	require.Contains(t, explain(onMacOS), "not standards compliant; if a private authority has signed it, set tlsCA or RootCAs")
	require.NotContains(t, explain(x509.CertificateInvalidError{Reason: x509.IncompatibleUsage}), "tlsCA")
}
