package tcpext

import (
	"encoding/binary"
	"errors"

	"github.com/goeventstore/eventstore/messages"
)

// This file puts bearer tokens into TCP frames. They go in the body, because the password field holds only 255 bytes.

// MaxToken is how many bytes the token of a call may have. Servers allow 32 KiB for all headers.
const MaxToken = 16 << 10

const (
	// tokenPassword is a dummy password. With an empty user name, it marks a frame as authenticated by a token.
	tokenPassword          = "token"
	tokenCredentialsPrefix = "\x00\x05" + tokenPassword
)

// TokenCredentials returns the credentials of a frame for a bearer token of at most MaxToken bytes. They must not be
// sent to anything but a bridge.
func TokenCredentials(token string) []byte {
	return append(binary.LittleEndian.AppendUint16([]byte(tokenCredentialsPrefix), uint16(len(token))), token...)
}

// IsToken reports whether credentials come from TokenCredentials.
func IsToken(credentials []byte) bool { return len(credentials) > 0 && credentials[0] == 0 }

// HasToken reports whether a frame was sent with the credentials of TokenCredentials.
func HasToken(f *messages.Frame) bool {
	return len(f.Login) == 0 && string(f.Password) == tokenPassword
}

// CutToken splits the body of a frame with a token into the token and the request. Both share memory with body.
func CutToken(body []byte) (token, request []byte, err error) {
	// The body holds the token's length in two bytes, then the token, then the request.
	if len(body) < 2 || len(body) < 2+int(binary.LittleEndian.Uint16(body)) {
		return nil, nil, errors.New("the frame ends inside the token")
	}
	end := 2 + int(binary.LittleEndian.Uint16(body))
	return body[2:end], body[end:], nil
}
