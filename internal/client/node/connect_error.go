package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/addrtext"
	"github.com/goeventstore/eventstore/internal/base/sockerr"
)

// connectError is returned by Connect when it times out, or when further attempts are useless. It wraps the last
// failure of each address.
type connectError struct {
	addr         string // Config.Addr; the Error method strips this address from each failure's message
	failures     failures
	ctxErr       error // the context's error, unless one of the failures already wraps it
	needsTCPHint bool  // advise enabling TCP on the server, since newer versions disable it by default
}

func (d *Dialer) newConnectError(ctx context.Context, all failures) error {
	failed := &connectError{addr: d.Addr, failures: all, needsTCPHint: !d.GRPC}
	gossip, knowsVersions := d.Resolver.(interface{ TCPNeedsOption() bool }) // *cluster.Gossip has this method
	if knowsVersions && !d.GRPC {
		failed.needsTCPHint = gossip.TCPNeedsOption()
	}

	if ctx.Err() != nil && !errors.Is(failed, ctx.Err()) {
		failed.ctxErr = ctx.Err()
	}
	return failed
}

// tcpHint is advice that is appended to a "connection refused" error, because newer servers disable TCP by default.
const tcpHint = "; servers from 20.6 on accept TCP only with the option EnableExternalTcp " +
	"(24.x: EventStore:TcpPlugin:EnableExternalTcp)"

// Error returns the failures, one in each line. It does not mention that the time is over, because that is not the
// reason.
func (e *connectError) Error() string {
	var texts []string
	hinted := -1 // the index of the text to which tcpHint is appended
	for _, f := range e.failures {
		text := addrtext.TrimConnect(f.err.Error(), e.addr)
		if f.addr == e.addr {
			text = strings.ReplaceAll(text, ": "+e.addr+": ", ": ")
		}
		if slices.Contains(texts, text) { // list identical messages only once
			continue
		}

		// Failures without an address come from cluster discovery, and say nothing about a node's TCP port.
		isRefusedByNode := f.addr != "" && sockerr.IsRefused(f.err)
		if e.needsTCPHint && hinted < 0 && isRefusedByNode {
			hinted = len(texts)
		}
		texts = append(texts, text)
	}

	if hinted >= 0 {
		texts[hinted] += tcpHint
	}
	text := strings.Join(texts, "\n")
	if e.ctxErr == nil || errors.Is(e.ctxErr, context.DeadlineExceeded) {
		return text
	}
	return fmt.Sprintf("%v (last failure: %s)", e.ctxErr, text)
}

// Unwrap returns the failures and the error of the context.
func (e *connectError) Unwrap() []error {
	errs := make([]error, 0, len(e.failures)+1)
	if e.ctxErr != nil {
		errs = append(errs, e.ctxErr)
	}
	for _, f := range e.failures {
		errs = append(errs, f.err)
	}
	return errs
}

// failures lists the last connection error of each address, in the order in which the addresses first failed. A final
// timeout gets its own entry, so that it does not hide that address's earlier error.
type failures []failure

type failure struct {
	addr string
	err  error
}

// set records err as the last error of addr.
func (f *failures) set(addr string, err error) {
	for i := range *f {
		if (*f)[i].addr == addr {
			(*f)[i].err = err
			return
		}
	}
	*f = append(*f, failure{addr, err})
}
