package bridge

import (
	"encoding/binary"
	"errors"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
)

// A password in a frame has at most 255 bytes, which is too little for a token. So the frame of a call with a token has
// an empty login and the password tokenMark, and its body begins with the length of the token and the token. Only a
// bridge with Config.OwnClient understands this.

// MaxToken is how many bytes the token of a call may have. Servers allow 32 KiB for all headers.
const MaxToken = 16 << 10

const (
	tokenMark = "token"
	tokenHead = "\x00\x05" + tokenMark
)

// TokenCredentials returns the credentials of a frame for a bearer token of at most MaxToken bytes. They must not be
// sent to anything but a bridge.
func TokenCredentials(token string) []byte {
	return append(binary.LittleEndian.AppendUint16([]byte(tokenHead), uint16(len(token))), token...)
}

// IsToken reports whether credentials come from TokenCredentials.
func IsToken(credentials []byte) bool { return len(credentials) > 0 && credentials[0] == 0 }

// cutToken moves the token of a frame from its body to the read loop, where authorizationOf finds it.
func (b *Bridge) cutToken(f *messages.Frame) error {
	b.loop.hasToken = b.cfg.OwnClient && len(f.Login) == 0 && string(f.Password) == tokenMark
	if !b.loop.hasToken {
		return nil
	}
	if len(f.Body) < 2 || len(f.Body) < 2+int(binary.LittleEndian.Uint16(f.Body)) {
		return errors.New("the frame ends inside the token")
	}
	end := 2 + int(binary.LittleEndian.Uint16(f.Body))
	if token := f.Body[2:end]; strings.TrimPrefix(b.loop.bearer, "Bearer ") != string(token) {
		b.loop.bearer = "Bearer " + string(token)
	}
	f.Body = f.Body[end:]
	return nil
}

// tokenAuthorization returns the header for the token of the present frame.
func (b *Bridge) tokenAuthorization() (string, error) {
	if b.cfg.RefuseTokens != nil {
		return "", rpc.NewStatus(rpc.Unauthenticated, b.cfg.RefuseTokens.Error())
	}
	return b.loop.bearer, nil
}
