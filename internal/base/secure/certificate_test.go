package secure_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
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

func TestACertificateWithOnlyACommonNameMustBeIssuedAgain(t *testing.T) {
	certificate := &x509.Certificate{Subject: pkix.Name{CommonName: "node"}}
	err := &tls.CertificateVerificationError{UnverifiedCertificates: []*x509.Certificate{certificate}, Err: certificate.VerifyHostname("node")}
	for _, text := range []string{secure.ExplainCertificate(err, "node"), secure.WithCertificateAdvice(err).Error()} {
		require.Contains(t, text, "issue it again with a subject alternative name")
		require.NotContains(t, text, "tlsServerName")
		require.NotContains(t, text, "[]")
	}
}
