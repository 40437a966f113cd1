// Package pemfile reads certificates and private keys from files, and reloads them when they are renewed. It accepts
// what editors and shells make of a PEM file, such as a byte-order mark, UTF-16, CRLF, indentation and blank lines. Its
// errors name the file and say what to do, and never quote its content.
package pemfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
)

// The PEM block types. A key's type can have a prefix, as in "EC PRIVATE KEY".
const (
	certificate = "CERTIFICATE"
	privateKey  = "PRIVATE KEY"
)

// File is a file with certificates, a private key, or both.
type File struct {
	Setting string // the flag, variable or key that names the file
	Path    string
	Strict  bool // reject a file with a damaged block. Otherwise the block is skipped, as in crypto/tls
}

// Authorities returns the certificates in the file. It also accepts one certificate in DER, as the official .NET client
// does.
func (f File) Authorities(read ReadFunc) (*x509.CertPool, error) {
	data, err := f.read(read, certificate)
	if err != nil {
		return nil, err
	}

	pool := x509.NewCertPool()
	if c, err := x509.ParseCertificate(data); err == nil {
		pool.AddCert(c)
		return pool, nil
	}

	c, err := f.parse(data, certificate)
	if err != nil {
		return nil, err
	}
	if !pool.AppendCertsFromPEM(c.text) {
		return nil, f.errorf("contains no valid certificate: copy or export it again")
	}
	return pool, nil
}

// KeyPair returns a certificate with its chain and its private key. Both can be in the same file.
func KeyPair(read ReadFunc, cert, key File) (*tls.Certificate, error) {
	chain, err := cert.load(read, certificate)
	if err != nil {
		return nil, err
	}

	keys, err := key.load(read, privateKey)
	if err != nil {
		return nil, err
	}
	if isEncrypted(keys.first(privateKey)) {
		return nil, key.errorf("has a password-protected key: remove the password with openssl pkey -in FILE -out NEWFILE")
	}

	pair, err := tls.X509KeyPair(chain.text, keys.text)
	if err == nil {
		return &pair, nil
	}

	if chain.damaged { // report the damage, since crypto/tls skips a bad certificate and may blame the key instead
		return nil, cert.errorf(corrupt)
	}
	if _, err := x509.ParseCertificate(chain.first(certificate).Bytes); err != nil {
		return nil, cert.errorf("begins with an invalid certificate (%w): copy or export it again", err)
	}
	return nil, fmt.Errorf("%s %s and %s %s: %w; want a certificate and its key (RSA, ECDSA or Ed25519), with that certificate "+
		"first in its file", cert.Setting, cert.Path, key.Setting, key.Path, err)
}

// IsPlain reports whether path is a regular PEM file that other programs can read too, without the repairs of this
// package.
func IsPlain(path string) bool {
	data, err := readRegular(path)
	block, _ := pem.Decode(data)
	return err == nil && block != nil
}

const corrupt = "is corrupt or incomplete: copy it again, with its line breaks and its BEGIN and END lines"

func (f File) errorf(format string, args ...any) error {
	return fmt.Errorf("%s: %s %w", f.Setting, f.Path, fmt.Errorf(format, args...))
}

func (f File) load(read ReadFunc, kind string) (content, error) {
	data, err := f.read(read, kind)
	if err != nil {
		return content{}, err
	}
	return f.parse(data, kind)
}

func (f File) read(read ReadFunc, kind string) ([]byte, error) {
	if f.Path == "" {
		return nil, fmt.Errorf("%s is not set: it must be a PEM file with the %s", f.Setting, strings.ToLower(kind))
	}

	data, err := read(f.Path)
	switch {
	case err == nil:
		return data, nil
	case looksLikeContent(f.Path): // the "path" may be a private key, which err would print
		return nil, fmt.Errorf("%s must be the path of a file, not its content", f.Setting)
	}
	return nil, fmt.Errorf("%s: %w", f.Setting, err)
}

// looksLikeContent detects a file's content that was passed in place of its path: PEM text, a few lines of it, or
// base64-encoded PEM as in a Kubernetes secret.
func looksLikeContent(path string) bool {
	const beginInBase64 = "LS0tLS1CRUdJT"
	return strings.Contains(path, begin) || strings.Contains(path, beginInBase64) ||
		strings.Contains(strings.TrimSpace(path), "\n")
}

// parse decodes a PEM file and checks that it has a block of the given type. If not, the error says what to do.
func (f File) parse(data []byte, kind string) (content, error) {
	c, name := decode(data), strings.ToLower(kind)
	found := c.first(kind) != nil
	tolerated := found && !f.Strict

	switch {
	case c.damaged && !tolerated:
		return c, f.errorf(corrupt)
	case found:
		return c, nil
	case c.first(privateKey) != nil:
		return c, f.errorf("contains a private key, but no certificate: give the file with the certificate")
	case c.first(certificate) != nil:
		return c, f.errorf("contains a certificate, but no private key: give the file with the key")
	case isASN1(data):
		tool := map[string]string{certificate: "x509", privateKey: "pkey"}[kind]
		return c, f.errorf("is binary, not PEM: convert DER with openssl %s -inform der -in FILE, or PKCS #12 (.pfx, .p12) with "+
			"openssl pkcs12 -nodes -in FILE", tool)
	case len(c.text) == 0:
		return c, f.errorf("is empty: save the %s in it in PEM format", name)
	}
	return c, f.errorf("contains no %s in PEM format: give a file with the line -----BEGIN %s-----", name, kind)
}

func isEncrypted(key *pem.Block) bool {
	return strings.HasPrefix(key.Type, "ENCRYPTED") || strings.HasSuffix(key.Headers["Proc-Type"], "ENCRYPTED")
}

// isASN1 guesses whether data is a binary certificate or key. Those always start with an ASN.1 sequence tag and contain
// an integer tag.
func isASN1(data []byte) bool {
	const sequence, integer = 0x30, 0x02
	return len(data) > 0 && data[0] == sequence && bytes.IndexByte(data, integer) >= 0
}
