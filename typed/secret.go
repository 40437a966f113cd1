package typed

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/json"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

// secret replaces a personal value in a stored event. Its JSON is {"$person":"7","$sealed":"<base64>"}.
type secret struct {
	person string // whose key to use; stored so that decryption works after the Go type changes
	sealed []byte // the key's ID, a nonce and the encrypted JSON value
}

// sealedOverhead is what secret.sealed has beyond the value: a key ID, a 12-byte GCM nonce and a 16-byte GCM tag.
const sealedOverhead = keyIDSize + 12 + 16

// sealedMarker occurs in the JSON of every event that has encrypted values.
var sealedMarker = []byte(`"$sealed"`)

// escapedMarker is another way to spell "$sealed" in JSON. We use it in application data that happens to look like an
// encrypted value. Readers search only for the plain spelling, so they will not try to decrypt that data.
var escapedMarker = []byte(`"\u0024sealed"`)

func (s secret) keyID() personKeyID { return personKeyID{s.person, keyID(s.sealed)} }

func (s secret) json() []byte {
	const frame = len(`{"$person":"","$sealed":""}`)
	data := make([]byte, 0, frame+len(s.person)+base64.StdEncoding.EncodedLen(len(s.sealed)))

	data = append(data, `{"$person":`...)
	data = jsonmember.AppendString(data, s.person)
	data = append(data, `,"$sealed":"`...)
	data = base64.StdEncoding.AppendEncode(data, s.sealed)
	return append(data, `"}`...)
}

// secretIn parses a valid JSON value as an encrypted value, and reports whether it has exactly that form.
func secretIn(value []byte) (s secret, ok bool) {
	if !bytes.Contains(value, sealedMarker) {
		return s, false
	}

	for key, member := range jsonmember.All(value) {
		switch string(key) {
		case "$person":
			person, _ := jsonmember.Text(member)
			s.person = string(person)
		case "$sealed":
			s.sealed = bytesIn(member)
		default:
			return s, false
		}
	}
	return s, s.person != "" && len(s.sealed) >= sealedOverhead
}

// bytesIn returns what encoding/json decodes from a value into a []byte, or nil if it fails.
func bytesIn(value []byte) []byte {
	if text, isString := jsonmember.Text(value); isString {
		if decoded, err := base64.StdEncoding.AppendDecode(nil, text); err == nil {
			return decoded
		}
		return nil
	}

	var decoded []byte
	if json.Unmarshal(value, &decoded) != nil {
		return nil
	}
	return decoded
}

// keyCipher encrypts and decrypts the values of one event. They usually have the same key, so it keeps the cipher of
// the last one. The zero value is ready for use.
type keyCipher struct {
	key     Key
	aead    cipher.AEAD
	binding []byte
}

// seal encrypts a value. The result can be decrypted only for the same person and the same field.
func (c *keyCipher) seal(k Key, person, field string, value []byte) secret {
	c.prepare(k, person, field)
	id := append(make([]byte, 0, sealedOverhead+len(value)), k[:keyIDSize]...)
	return secret{person, c.aead.Seal(id, nil, value, c.binding)} //nolint:gosec // the cipher makes a random nonce itself
}

// open decrypts the value of a field. It overwrites s.sealed.
func (c *keyCipher) open(k Key, field string, s secret) ([]byte, error) {
	c.prepare(k, s.person, field)
	encrypted := s.sealed[keyIDSize:]
	return c.aead.Open(encrypted[:0], nil, encrypted, c.binding)
}

func (c *keyCipher) prepare(k Key, person, field string) {
	if c.aead == nil || c.key != k {
		c.key = k
		c.aead = newCipher(k)
		c.binding = make([]byte, 0, 64)
	}

	c.binding = append(c.binding[:0], person...)
	c.binding = append(c.binding, 0)
	c.binding = append(c.binding, field...)
}

func newCipher(k Key) cipher.AEAD {
	block, err := aes.NewCipher(k[keyIDSize:])
	if err != nil {
		panic(err) // cannot happen, because a Key always has a valid size
	}

	c, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err)
	}
	return c
}
