package users

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // what a real server hashes passwords with
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"strings"
)

// Passwords are hashed with PBKDF2, with the same parameters that a real server uses.
const (
	hashIterations = 1000
	saltSize       = 16
	minSaltSize    = 8
)

const (
	// sha256Prefix begins a hash that was made with SHA-256. Real servers cannot check such a hash.
	sha256Prefix = "sha256:"
	// lostHash is what earlier releases stored instead of a hash if SHA-1 was forbidden. It matches no password,
	// but parseUser replaces it for an unchanged built-in user.
	lostHash = "-"
)

// setPassword generates a new salt and stores it together with the password's hash. It uses SHA-1 as a real server
// does, or SHA-256 if SHA-1 is forbidden, as with GODEBUG=fips140=only.
func (d *storedUser) setPassword(password string) {
	salt := make([]byte, saltSize)
	_, _ = rand.Read(salt) // rand.Read never fails

	hash, err := hashWithSHA1(password, salt)
	if err != nil {
		hash, _ = hashWithSHA256(password, salt) // every mode allows SHA-256 with a salt of this size
	}

	d.Salt = base64.StdEncoding.EncodeToString(salt)
	d.Hash = hash
}

// verify reports whether password matches the stored hash. No password matches if the hash's algorithm is forbidden.
// Hashing is deliberately slow.
func (d *storedUser) verify(password string) bool {
	salt, err := base64.StdEncoding.DecodeString(d.Salt)
	if err != nil || len(salt) < minSaltSize {
		return false
	}

	hashOf := hashWithSHA1
	if strings.HasPrefix(d.Hash, sha256Prefix) {
		hashOf = hashWithSHA256
	}

	hash, err := hashOf(password, salt)
	return err == nil && subtle.ConstantTimeCompare([]byte(hash), []byte(d.Hash)) == 1
}

func hashWithSHA1(password string, salt []byte) (string, error) {
	key, err := pbkdf2.Key(sha1.New, password, salt, hashIterations, sha1.Size)
	return base64.StdEncoding.EncodeToString(key), err
}

func hashWithSHA256(password string, salt []byte) (string, error) {
	key, err := pbkdf2.Key(sha256.New, password, salt, hashIterations, sha256.Size)
	return sha256Prefix + base64.StdEncoding.EncodeToString(key), err
}
