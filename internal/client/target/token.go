package target

import (
	"context"
	"net"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// CheckLogin checks that the client's token or user certificate can be used with the connection string. If a token
// would be sent without TLS, it restricts Dial to loopback addresses.
func (o *Options) CheckLogin() (err error) {
	switch {
	case o.Token != nil && !o.GRPC:
		return transport.Argument("WithTokenFunc requires a gRPC connection string, such as kurrentdb://host:%d; "+
			"over TCP, use a password", DefaultHTTPPort)
	case o.TargetTLS.UserCert != "" && !o.GRPC:
		return transport.Argument("key userCertFile requires a gRPC connection string, such as kurrentdb://host:%d; "+
			"over TCP, use a password", DefaultHTTPPort)
	case o.Token != nil && o.TLS == nil:
		o.Dial, err = loopbackOnly(strings.Split(o.Addr, ","), o.Dial)
	}
	return err
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// loopbackOnly keeps a token from crossing the network without TLS. It fails unless all of addrs are loopback
// addresses, and returns a dial function that applies the same check to each later address, such as a leader's.
func loopbackOnly(addrs []string, dial dialFunc) (dialFunc, error) {
	for _, addr := range addrs {
		if err := checkLoopback(addr); err != nil {
			return nil, err
		}
	}

	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if err := checkLoopback(addr); err != nil {
			return nil, err
		}
		return dial(ctx, network, addr)
	}, nil
}

func checkLoopback(addr string) error {
	if err := secure.CheckPlainToken(addr); err != nil {
		return transport.Argument("WithTokenFunc: %w", err)
	}
	return nil
}
