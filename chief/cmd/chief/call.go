package main

import (
	"context"
	"errors"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/internal/base/pemfile"
)

// managerFlags are the flags that admin commands share for connecting to a running chief serve.
type managerFlags struct {
	Address       string `default:"127.0.0.1:9000" env:"CHIEF_ADDRESS,CHIEF_MANAGER_ADDRESS" placeholder:"HOST:PORT" help:"Address of the manager port of chief serve (default: ${default})."`
	TLS           bool   `name:"tls" help:"Connect with TLS. Implied by the other TLS flags."`
	TLSCA         string `name:"tls-ca" placeholder:"FILE" help:"PEM file with the CA certificates to trust instead of the system's."`
	TLSCert       string `name:"tls-cert" placeholder:"FILE" help:"PEM file with the client certificate."`
	TLSKey        string `name:"tls-key" placeholder:"FILE" help:"PEM file with the private key of the client certificate."`
	TLSServerName string `name:"tls-server-name" placeholder:"HOST" help:"Name in the server's certificate, if it differs from the host in --address."`
}

// Validate rejects an --address that is not HOST:PORT. kong calls it while parsing the command line.
func (f *managerFlags) Validate() error {
	if _, _, err := net.SplitHostPort(f.Address); err != nil {
		return fmt.Errorf("--address (CHIEF_ADDRESS): %q is not HOST:PORT, such as 127.0.0.1:9000", f.Address)
	}
	return nil
}

func (f *managerFlags) usesTLS() bool {
	return f.TLS || f.TLSCA+f.TLSCert+f.TLSKey+f.TLSServerName != ""
}

func (f *managerFlags) credentials() (credentials.TransportCredentials, error) {
	if !f.usesTLS() {
		return insecure.NewCredentials(), nil
	}

	c, err := clientTLS(pemfile.ReadFile, pemFile("--tls-ca", f.TLSCA), pemFile("--tls-cert", f.TLSCert), pemFile("--tls-key", f.TLSKey))
	if err != nil {
		return nil, err
	}
	c.ServerName = f.TLSServerName
	return credentials.NewTLS(c), nil
}

// withConn connects to the running chief serve, calls do with the connection, and turns a gRPC error into a message for
// the user. unimplementedAdvice is shown if the server does not implement the method.
func (f *managerFlags) withConn(ctx context.Context, unimplementedAdvice string, do func(*grpc.ClientConn) error) error {
	security, err := f.credentials()
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient("dns:///"+f.Address, grpc.WithTransportCredentials(security), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponse)))
	if err != nil {
		return fmt.Errorf("--address: %w", err)
	}
	defer func() { _ = conn.Close() }()

	err = do(conn)
	failure, fromCall := status.FromError(err)
	text := printable(failure.Message())
	switch {
	case err == nil || !fromCall:
		return err
	case ctx.Err() != nil:
		return errors.New("interrupted")
	case failure.Code() == codes.Unavailable:
		hint := "If it uses TLS, pass --tls or --tls-ca"
		if f.usesTLS() {
			hint = "If it requires client certificates, pass one that it trusts with --tls-cert and --tls-key"
		}
		return fmt.Errorf("%s: %s. Check that chief serve is running there, or set --address. %s", f.Address, text, hint)
	case failure.Code() == codes.Unimplemented:
		return fmt.Errorf("%s: %s. %s", f.Address, text, unimplementedAdvice)
	}
	return fmt.Errorf("%s: %s", f.Address, text)
}
