package bridge

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// cutToken moves the token of a frame from its body to the read loop, where authorizationOf finds it.
func (b *Bridge) cutToken(f *messages.Frame) error {
	b.loop.hasToken = b.cfg.OwnClient && tcpext.HasToken(f)
	if !b.loop.hasToken {
		return nil
	}
	token, request, err := tcpext.CutToken(f.Body)
	if err != nil {
		return err
	}
	if strings.TrimPrefix(b.loop.bearer, "Bearer ") != string(token) {
		b.loop.bearer = "Bearer " + string(token)
	}
	f.Body = request
	return nil
}

// tokenAuthorization returns the header for the token of the present frame.
func (b *Bridge) tokenAuthorization() (string, error) {
	if b.cfg.RefuseTokens != nil {
		return "", rpc.NewStatus(rpc.Unauthenticated, b.cfg.RefuseTokens.Error())
	}
	return b.loop.bearer, nil
}
