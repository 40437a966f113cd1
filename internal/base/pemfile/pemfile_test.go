package pemfile_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/pemfile"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
)

const limit = 1 << 20

func saved(t *testing.T, content []byte) pemfile.File {
	t.Helper()
	return pemfile.File{Setting: "SETTING", Path: certs.Save(t, content)}
}

func replaced(text []byte, from, to string) []byte {
	return bytes.ReplaceAll(text, []byte(from), []byte(to))
}

func der(text []byte) []byte {
	block, _ := pem.Decode(text)
	return block.Bytes
}

func requireTrusts(t *testing.T, f pemfile.File, certificates ...[]byte) {
	t.Helper()
	want := x509.NewCertPool()
	require.True(t, want.AppendCertsFromPEM(slices.Concat(certificates...)))
	got, err := f.Authorities(pemfile.ReadFile)
	require.NoError(t, err)
	require.True(t, want.Equal(got))
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	cert, key := certs.New(t, "server")
	issuer, _ := certs.New(t, "issuer")
	text, mark := slices.Concat(cert, issuer, key), []byte("\ufeff")
	want, err := tls.X509KeyPair(text, text)
	require.NoError(t, err)
	bigEndian := certs.UTF16(text)
	for unit := range slices.Chunk(bigEndian, 2) {
		slices.Reverse(unit)
	}
	for name, content := range map[string][]byte{
		"clean":                  text,
		"byte-order marks":       slices.Concat(mark, cert, mark, issuer, mark, key),
		"UTF-16":                 certs.UTF16(text),
		"big-endian UTF-16":      bigEndian,
		"UTF-16 without a mark":  certs.UTF16(text)[2:],
		"UTF-16 after UTF-8":     slices.Concat(cert, certs.UTF16(issuer), key),
		"CRLF":                   replaced(text, "\n", "\r\n"),
		"CR":                     replaced(text, "\n", "\r"),
		"blank lines":            replaced(text, "\n", "\n\n \n"),
		"indented":               replaced(text, "\n", " \n\t\u00a0 "),
		"no line ends in a join": slices.Concat(bytes.TrimSpace(key), bytes.TrimSpace(cert), bytes.TrimSpace(issuer)),
		"other text":             slices.Concat([]byte("Bag Attributes\n  name: f\xfcr\n# a comment\n"), text, []byte("\x1a")),
		"the largest size":       slices.Concat(text, bytes.Repeat([]byte("\n"), limit-len(text))),
	} {
		t.Run(name, func(t *testing.T) {
			f := saved(t, content)
			f.Strict = true
			pair, err := pemfile.KeyPair(pemfile.ReadFile, f, f)
			require.NoError(t, err)
			require.Equal(t, &want, pair)
			requireTrusts(t, f, cert, issuer)
		})
	}
}

func TestFilesThatCannotBeUsed(t *testing.T) {
	cert, key := certs.New(t, "server")
	other, otherKey := certs.New(t, "other")
	path := func(content []byte) string { return certs.Save(t, content) }
	block := func(kind string, headers map[string]string, content []byte) string {
		return path(pem.EncodeToMemory(&pem.Block{Type: kind, Headers: headers, Bytes: content}))
	}
	const binary, corrupt, content = "is binary, not PEM: convert DER with openssl ", "is corrupt or incomplete: copy it again", "not its content"
	const fine, same = "", "the same as before"
	for name, c := range map[string]struct{ path, asKey, asCert, asCA string }{
		"DER certificate": {path(der(cert)), binary + "pkey", binary + "x509", fine},
		"DER key":         {path(der(key)), binary + "pkey", binary + "x509", same},
		"empty":           {path(nil), "is empty: save the private key", "is empty: save the certificate", same},
		"empty UTF-16":    {path(certs.UTF16([]byte("\n"))), "is empty", same, same},
		"other text":      {path([]byte("0 files\n")), "contains no private key in PEM format: give", "contains no certificate in PEM format", same},
		"a request":       {block("CERTIFICATE REQUEST", nil, der(cert)), "contains no private key", "contains no certificate", same},
		"a key":           {path(key), fine, "contains a private key, but no certificate: give", same},
		"a certificate":   {path(cert), "contains a certificate, but no private key: give", fine, fine},
		"encrypted":       {block("ENCRYPTED PRIVATE KEY", nil, der(key)), "remove the password", "but no certificate", same},
		"encrypted, in the old format": {
			block("EC PRIVATE KEY", map[string]string{"Proc-Type": "4,ENCRYPTED", "DEK-Info": "AES-128-CBC,00"}, der(key)),
			"remove the password", "but no certificate", same,
		},
		"another key":         {path(otherKey), "does not match public key; want a certificate and its key", "but no certificate", same},
		"an invalid key":      {block("OPENSSH PRIVATE KEY", nil, der(key)[1:]), "RSA, ECDSA or Ed25519", "but no certificate", same},
		"invalid certificate": {block("CERTIFICATE", nil, der(key)), "but no private key", "an invalid certificate", "no valid certificate"},
		"a reversed chain":    {path(slices.Concat(other, cert)), "but no private key", "with that certificate first", fine},
		"a damaged chain":     {path(slices.Concat(cert[:100], other)), corrupt, same, fine},
		"truncated":           {path(key[:150]), corrupt, same, same},
		"one line":            {path(replaced(key, "\n", " ")), corrupt, same, same},
		"too large":           {path(slices.Concat(cert, key, make([]byte, limit))), "is larger than 1048576 bytes: give", same, same},
		"a directory":         {t.TempDir(), "give the path of a file, not of a directory", same, same},
		"no path":             {"", "SETTING is not set", same, same},
		"the content":         {string(key), content, same, same},
		"some of its lines":   {string(key[28:]), content, same, same},
		"content in base64":   {base64.StdEncoding.EncodeToString(key), content, same, same},
	} {
		t.Run(name, func(t *testing.T) {
			f := pemfile.File{Setting: "SETTING", Path: c.path}
			_, asKey := pemfile.KeyPair(pemfile.ReadFile, pemfile.File{Path: path(cert)}, f)
			_, asCert := pemfile.KeyPair(pemfile.ReadFile, f, pemfile.File{Path: path(key)})
			_, asCA := f.Authorities(pemfile.ReadFile)
			wants := []string{c.asKey, c.asCert, c.asCA}
			for i, err := range []error{asKey, asCert, asCA} {
				if wants[i] == same {
					wants[i] = wants[i-1]
				}
				if wants[i] == fine {
					require.NoError(t, err)
					continue
				}
				require.ErrorContains(t, err, wants[i])
				require.ErrorContains(t, err, "SETTING")
				require.Equal(t, wants[i] != content, strings.Contains(err.Error(), c.path), err)
				require.NotContains(t, err.Error(), strings.Split(string(key), "\n")[1])
			}
		})
	}
}

func TestErrorsOfTheFileSystemAreWrapped(t *testing.T) {
	_, err := pemfile.File{Path: filepath.Join(t.TempDir(), "missing")}.Authorities(pemfile.ReadFile)
	require.ErrorIs(t, err, fs.ErrNotExist)
	_, err = pemfile.File{Path: t.TempDir()}.Authorities(pemfile.ReadFile)
	require.ErrorAs(t, err, new(*fs.PathError))
}

func TestAnAuthorityInDER(t *testing.T) {
	cert, _ := certs.New(t, "authority")
	requireTrusts(t, saved(t, der(cert)), cert)
}

func TestOnlyAStrictFileIsRejectedForOneDamagedBlock(t *testing.T) {
	cert, key := certs.New(t, "server")
	f := saved(t, slices.Concat(cert, key, cert[:100]))
	requireTrusts(t, f, cert)
	_, err := pemfile.KeyPair(pemfile.ReadFile, f, f)
	require.NoError(t, err)

	f.Strict = true
	_, err = f.Authorities(pemfile.ReadFile)
	require.ErrorContains(t, err, "is corrupt or incomplete")
}

func TestACertificateThatIsCommentedOutIsNotTrusted(t *testing.T) {
	cert, _ := certs.New(t, "trusted")
	revoked, _ := certs.New(t, "revoked")
	for _, sign := range []string{"#", " # ", ";", "//"} {
		for _, rest := range [][]byte{revoked, replaced(bytes.TrimSpace(revoked), "\n", "\n"+sign)} {
			f := saved(t, slices.Concat(cert, []byte(sign), rest))
			f.Strict = true
			requireTrusts(t, f, cert)
		}
	}
}

func TestIsPlain(t *testing.T) {
	cert, _ := certs.New(t, "server")
	require.True(t, pemfile.IsPlain(certs.Save(t, replaced(cert, "\n", "\r\n"))))
	require.False(t, pemfile.IsPlain(certs.Save(t, certs.UTF16(cert))))
	require.False(t, pemfile.IsPlain(t.TempDir()))
}
