package main

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
)

// identity is a certificate for 127.0.0.1 that is its own authority.
type identity struct {
	certText, keyText string
	cert, key         string // files
	pair              tls.Certificate
}

func newIdentity(t *testing.T, name string) (id identity) {
	t.Helper()
	cert, key := certs.New(t, name)
	id.certText, id.keyText = string(cert), string(key)
	id.cert, id.key = fileWith(t, id.certText), fileWith(t, id.keyText)
	var err error
	id.pair, err = tls.LoadX509KeyPair(id.cert, id.key)
	require.NoError(t, err)
	return id
}

func fileWith(t *testing.T, text string) string {
	t.Helper()
	return filepath.Join(writeFiles(t, map[string]string{"file.pem": text}), "file.pem")
}

// trusting returns the configuration of a client that trusts this server, and shows its certificate to each server.
func (id identity) trusting(own tls.Certificate) *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(id.pair.Leaf)
	return &tls.Config{RootCAs: pool, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }}
}

// withReadSide returns the variables for a write handler, a read side and both protocols.
func withReadSide(t *testing.T, more ...string) []string {
	t.Helper()
	reader := readHandler{got: make(chan string, 100)} // more than a test sends
	_, port, err := net.SplitHostPort(serveGRPC(t, func(s *grpc.Server) { cospb.RegisterReadSideHandlerServiceServer(s, reader) }))
	require.NoError(t, err)
	return append(append(serveHandler(t, &texts{}), "COS_SERVER_PROTOCOL=both", "COS_HTTP_PORT=0", "COS_READ_SIDE_ENABLED=true", "COS_NUM_SHARDS=1",
		"COS_READ_SIDE_CONFIG__HOST__bank=127.0.0.1", "COS_READ_SIDE_CONFIG__PORT__bank="+port), more...)
}

// accepts reports whether a client can send a command over gRPC and over HTTP. security is nil without TLS.
func (n *node) accepts(security *tls.Config) [2]bool {
	n.t.Helper()
	transport, url := insecure.NewCredentials(), strings.Replace(n.addresses[1], "https:", "http:", 1)
	if security != nil {
		transport, url = credentials.NewTLS(security), n.addresses[1]
	}
	conn := dial(n.t, n.addresses[0], transport)
	defer func() { _ = conn.Close() }()
	_, err := (&node{t: n.t, ChiefOfStateServiceClient: cospb.NewChiefOfStateServiceClient(conn)}).process(n.t.Context(), "7", "text")
	code, _, _ := post(n.t.Context(), url, "text", func(_ *http.Request, t *http.Transport) { t.TLSClientConfig = security })
	return [2]bool{err == nil, code == http.StatusOK}
}

func TestTLS(t *testing.T) {
	server, renewed := newIdentity(t, "server"), newIdentity(t, "renewed")
	n := start(t, withReadSide(t, "CHIEF_TLS_CERT="+server.cert, "CHIEF_TLS_KEY="+server.key))
	require.Equal(t, [2]bool{true, true}, n.accepts(server.trusting(tls.Certificate{})))
	require.Equal(t, [2]bool{}, n.accepts(nil))
	require.Equal(t, http.StatusOK, n.get("/ready"))
	require.Contains(t, succeed(t, "readside", "list", "--address", n.addresses[0], "--tls-ca", server.cert), "bank")
	require.Contains(t, fail(t, exitFailed, nil, "readside", "list", "--address", n.addresses[0]), "If it uses TLS, pass --tls")
	require.Contains(t, fail(t, exitFailed, nil, "readside", "list", "--address", n.addresses[0], "--tls-ca", renewed.cert), "unknown authority")

	require.NoError(t, os.Rename(renewed.cert, server.cert))
	require.Equal(t, [2]bool{true, true}, n.accepts(server.trusting(tls.Certificate{})), "the key is not renewed yet")
	require.NoError(t, os.Rename(renewed.key, server.key))
	require.Equal(t, [2]bool{true, true}, n.accepts(renewed.trusting(tls.Certificate{})))
	require.Len(t, renewalWarning.FindAllString(n.end(), -1), 1)
}

var renewalWarning = regexp.MustCompile(`using the previous ones.*file\.pem`)

func TestRenewedAuthoritiesOfClients(t *testing.T) {
	server, old, renewed := newIdentity(t, "server"), newIdentity(t, "old"), newIdentity(t, "renewed")
	n := start(t, withReadSide(t, "CHIEF_TLS_CERT="+server.cert, "CHIEF_TLS_KEY="+server.key, "CHIEF_TLS_CLIENT_CA="+old.cert, "CHIEF_MANAGER_ADDRESS=127.0.0.1:0"))
	resuming := server.trusting(old.pair)
	resuming.ClientSessionCache = tls.NewLRUClientSessionCache(0)
	require.NoError(t, os.Truncate(old.cert, 0))
	require.Equal(t, [2]bool{true, true}, n.accepts(resuming))

	require.NoError(t, os.WriteFile(old.cert, []byte(renewed.certText), 0o600))
	require.Equal(t, [2]bool{true, true}, n.accepts(server.trusting(renewed.pair)))
	require.Equal(t, [2]bool{}, n.accepts(resuming))
	require.Contains(t, succeed(t, "readside", "list", "--address", n.addresses[2], "--tls-ca", server.cert, "--tls-cert", renewed.cert, "--tls-key", renewed.key), "bank")
	require.Len(t, renewalWarning.FindAllString(n.end(), -1), 1)
}

func TestRenewedCertificatesForTheCollector(t *testing.T) {
	require.Nil(t, collectorTLS("TRACES", nil))
	old, renewed := newIdentity(t, "old"), newIdentity(t, "renewed")
	t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", old.cert)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", old.cert)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", old.key)
	security := collectorTLS("TRACES", nil).Clone()
	require.NoError(t, os.Rename(renewed.cert, old.cert))
	require.NoError(t, os.Rename(renewed.key, old.key))

	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	collector := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{renewed.pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: renewed.trusting(renewed.pair).RootCAs,
	})))
	go func() { _ = collector.Serve(listener) }()
	defer collector.Stop()
	_, err = cospb.NewChiefOfStateServiceClient(dial(t, listener.Addr().String(), security)).GetState(t.Context(), &cospb.GetStateRequest{})
	require.Equal(t, codes.Unimplemented, status.Code(err), err)
}

func TestClientCertificates(t *testing.T) {
	server, client, operator := newIdentity(t, "server"), newIdentity(t, "client"), newIdentity(t, "operator")
	environ := withReadSide(t, "CHIEF_TLS_CERT="+server.cert, "CHIEF_TLS_KEY="+server.key, "CHIEF_TLS_CLIENT_CA="+client.cert, "CHIEF_MANAGER_ADDRESS=127.0.0.1:0")
	list := func(n *node, as identity) []string {
		return []string{"readside", "list", "--address", n.addresses[2], "--tls-ca", server.cert, "--tls-cert", as.cert, "--tls-key", as.key}
	}
	n := start(t, environ)
	require.Equal(t, [2]bool{true, true}, n.accepts(server.trusting(client.pair)))
	require.Equal(t, [2]bool{}, n.accepts(server.trusting(tls.Certificate{})))
	require.Equal(t, [2]bool{}, n.accepts(server.trusting(operator.pair)))
	require.Equal(t, http.StatusOK, n.get("/ready"))
	require.Contains(t, succeed(t, list(n, client)...), "bank")
	require.Contains(t, fail(t, exitFailed, nil, "readside", "list", "--address", n.addresses[2], "--tls-ca", server.cert), "with --tls-cert and --tls-key")

	n = start(t, append(environ, "CHIEF_TLS_MANAGER_CLIENT_CA="+operator.cert))
	require.Contains(t, succeed(t, list(n, operator)...), "bank")
	require.Contains(t, fail(t, exitFailed, nil, list(n, client)...), "pass one that it trusts")
}

// Each of the two ports has only its own services.
func TestTheManagerOnItsOwnPort(t *testing.T) {
	n := start(t, withReadSide(t, "CHIEF_MANAGER_ADDRESS=127.0.0.1:0"), "--db", t.TempDir())
	require.Len(t, n.addresses, 4)
	require.Contains(t, succeed(t, "readside", "list", "--address", n.addresses[2]), "bank")
	for _, args := range [][]string{{"list"}, {"pause", "--id", "bank"}} {
		require.Contains(t, fail(t, exitFailed, nil, append([]string{"readside", "--address", n.addresses[0]}, args...)...), "unknown service")
	}
	manager := dial(t, n.addresses[2], insecure.NewCredentials())
	_, err := cospb.NewChiefOfStateServiceClient(manager).GetState(t.Context(), &cospb.GetStateRequest{EntityId: "7"})
	require.Equal(t, codes.Unimplemented, status.Code(err), err)

	stream, err := grpc_reflection_v1.NewServerReflectionClient(manager).ServerReflectionInfo(t.Context())
	require.NoError(t, err)
	require.NoError(t, stream.Send(&grpc_reflection_v1.ServerReflectionRequest{MessageRequest: &grpc_reflection_v1.ServerReflectionRequest_ListServices{}}))
	reply, err := stream.Recv()
	require.NoError(t, err)
	require.Contains(t, reply.String(), "ReadSideManagerService")
	require.NotContains(t, reply.String(), folderService)
}

func TestPEMFilesAsPeopleSaveThem(t *testing.T) {
	id := newIdentity(t, "server")
	file := certs.Save(t, certs.UTF16([]byte(id.certText+id.keyText)))
	t.Run("serve", func(t *testing.T) {
		e := newEnvironment([]string{"CHIEF_TLS_CERT=" + file, "CHIEF_TLS_KEY=" + file, "CHIEF_TLS_CLIENT_CA=" + file, "CHIEF_TLS_MANAGER_CLIENT_CA=" + file})
		s := readTLS(e, true)
		require.NoError(t, e.err())
		require.Equal(t, id.pair.Certificate, s.pair.Current(nil).Certificate)
	})
	t.Run("flags", func(t *testing.T) {
		_, err := (&managerFlags{TLSCA: file, TLSCert: file, TLSKey: file}).credentials()
		require.NoError(t, err)
	})
	t.Run("collector", func(t *testing.T) {
		var out strings.Builder
		log := slog.New(slog.NewTextHandler(&out, nil))
		t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", file)
		require.NotNil(t, collectorTLS("TRACES", log))
		t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", id.key)
		require.Nil(t, collectorTLS("TRACES", log))
		require.Regexp(t, `^.*WARN.*OTLP_CERTIFICATE: .*file\.pem contains a private key.*\n$`, out.String())
	})
}

func TestTLSSettingsThatAreNotValid(t *testing.T) {
	id := newIdentity(t, "server")
	for variable, want := range map[string]string{
		"CHIEF_TLS_KEY=":                                                    "CHIEF_TLS_KEY is not set: it must be a PEM file with the private key",
		"CHIEF_TLS_CERT=":                                                   "CHIEF_TLS_CERT is not set",
		"CHIEF_TLS_KEY=" + id.cert:                                          "contains a certificate, but no private key",
		"CHIEF_TLS_KEY=" + id.keyText:                                       "CHIEF_TLS_KEY must be the path of a file",
		"CHIEF_TLS_KEY=" + newIdentity(t, "other").key:                      "private key does not match",
		"CHIEF_TLS_CERT=" + fileWith(t, string(id.pair.Leaf.Raw)):           "is binary, not PEM",
		"CHIEF_TLS_CLIENT_CA=" + id.cert + ".missing":                       "CHIEF_TLS_CLIENT_CA: open ",
		"CHIEF_TLS_CLIENT_CA=" + fileWith(t, id.certText+id.certText[:100]): "is corrupt or incomplete",
		"CHIEF_TLS_CA=" + id.cert:                                           "unknown variable CHIEF_TLS_CA",
		"CHIEF_TLS_MANAGER_CLIENT_CA=" + id.cert:                            "CHIEF_MANAGER_ADDRESS is not set",
		"CHIEF_TLS_KEY=" + fileWith(t, strings.ReplaceAll(id.keyText, "PRIVATE", "ENCRYPTED PRIVATE")): "has a password-protected key",
	} {
		e := newEnvironment([]string{"CHIEF_TLS_CERT=" + id.cert, "CHIEF_TLS_KEY=" + id.key, variable})
		readTLS(e, false)
		require.ErrorContains(t, e.err(), want)
		require.NotContains(t, e.err().Error(), strings.Split(id.keyText, "\n")[1])
	}
}
