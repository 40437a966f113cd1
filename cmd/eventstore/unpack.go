package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	// maxPacking limits how deeply gzip and tar can be nested in an input. For example, a .tar.gz that contains a .gz
	// file has three layers.
	maxPacking = 4
	gzipMagic  = "\x1f\x8b"
	// A tar archive is recognized by this string at this offset.
	tarMagic, tarMagicAt = "ustar", 257
)

// unpacker turns an input file into UTF-8 text, by unpacking gzip and tar and converting UTF-16. It detects formats by
// content, because browsers may decompress a download without changing its name.
type unpacker struct {
	ctxErr func() error // returns the context's error

	member  string // name of the file being read from a tar archive
	ignored int64  // bytes skipped after the end of the gzip or tar data, not counting padding
}

func newUnpacker(ctx context.Context) *unpacker { return &unpacker{ctxErr: ctx.Err} }

// readerFunc adapts a function to io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// buffered returns a buffered reader for r that fails once the context is done. Its first error is permanent. Use it
// after every step of unpacking, because a little compressed input can keep the next step busy for a long time.
func (u *unpacker) buffered(r io.Reader) *bufio.Reader {
	var err error
	return bufio.NewReaderSize(readerFunc(func(b []byte) (n int, _ error) {
		if err == nil {
			err = u.ctxErr()
		}
		if err == nil {
			n, err = r.Read(b)
		}
		return n, err
	}), 64<<10)
}

// text returns the plain text in r. It unpacks gzip and tar, and converts UTF-16 that starts with a byte-order mark. To
// detect the format, it looks no further than the first line, so that it does not hang on interactive input.
func (u *unpacker) text(r io.Reader) (*bufio.Reader, error) {
	for range maxPacking + 1 {
		in := u.buffered(r)
		var err error
		switch prefix := peekStart(in); {
		case strings.HasPrefix(prefix, gzipMagic):
			r, err = u.gunzip(in)
		case len(prefix) > tarMagicAt && prefix[tarMagicAt:] == tarMagic && strings.Contains(prefix, "\x00"):
			r, err = u.untar(in)
		case strings.HasPrefix(prefix, "\xFF\xFE\x00\x00"), strings.HasPrefix(prefix, "\x00\x00\xFE\xFF"):
			err = errors.New("the text is UTF-32: save the file as UTF-8")
		case strings.HasPrefix(prefix, "\xFF\xFE"):
			return u.buffered(fromUTF16(in, binary.LittleEndian)), nil
		case strings.HasPrefix(prefix, "\xFE\xFF"):
			return u.buffered(fromUTF16(in, binary.BigEndian)), nil
		default:
			return in, checkPacking(prefix)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the file has more than %d layers of gzip and tar: unpack it first", maxPacking)
}

// peekStart peeks at the start of the input, so that its format can be detected. It stops at the first line break, to
// avoid blocking on interactive input. A read error is left for the next read to report.
func peekStart(in *bufio.Reader) string {
	for n := 1; ; n++ {
		b, err := in.Peek(n)
		if err != nil || b[n-1] == '\n' || n == tarMagicAt+len(tarMagic) {
			return string(b)
		}
	}
}

func checkPacking(prefix string) error {
	for magic, kind := range map[string]string{
		"PK\x03\x04": "zip", "\x28\xb5\x2f\xfd": "zstd", "\xfd7zX": "xz", "BZh": "bzip2", "7z\xbc\xaf": "7z", "\x04\x22\x4d\x18": "lz4",
	} {
		if strings.HasPrefix(prefix, magic) {
			return fmt.Errorf("the file is compressed with %s, but only gzip and tar are supported: unpack it first", kind)
		}
	}
	return nil
}

// gunzip decompresses one or more concatenated gzip files.
func (u *unpacker) gunzip(in *bufio.Reader) (io.Reader, error) {
	z, err := gzip.NewReader(in)
	return readerFunc(func(b []byte) (int, error) {
		for {
			// Read one gzip file at a time. In multistream mode, padding would be mistaken for a corrupt header.
			z.Multistream(false)
			n, err := z.Read(b)
			if n > 0 {
				return n, nil // any error is returned again by the next read
			}
			if !errors.Is(err, io.EOF) {
				return 0, packingError("compressed file", err)
			}

			skipPadding(in)
			if next, _ := in.Peek(len(gzipMagic)); string(next) != gzipMagic {
				return 0, u.ignoreRest(in)
			}
			if err := z.Reset(in); err != nil {
				return 0, packingError("compressed file", err)
			}
		}
	}), packingError("compressed file", err)
}

// untar returns the content of the only file in a tar archive. If the archive has a second file, the reader fails after
// the end of the first.
func (u *unpacker) untar(in *bufio.Reader) (io.Reader, error) {
	archive := tar.NewReader(in)
	name, err := nextFile(archive)
	if errors.Is(err, io.EOF) {
		return nil, errors.New("the tar archive contains no file")
	}

	u.member = name
	return readerFunc(func(b []byte) (int, error) {
		n, err := archive.Read(b)
		if n > 0 {
			return n, nil // any error is returned again by the next read
		}

		if errors.Is(err, io.EOF) {
			var second string
			if second, err = nextFile(archive); err == nil {
				return 0, fmt.Errorf("the tar archive contains a second file, %q: unpack it, and use one file at a time", second)
			}
		}
		if errors.Is(err, io.EOF) {
			skipPadding(in)
			return 0, u.ignoreRest(in)
		}
		return 0, packingError("tar archive", err)
	}), packingError("tar archive", err)
}

// nextFile advances to the next regular file in the archive, and skips the metadata files that macOS adds.
func nextFile(archive *tar.Reader) (string, error) {
	for {
		h, err := archive.Next()
		if err != nil {
			return "", err
		}
		if base := path.Base(h.Name); h.Typeflag == tar.TypeReg && base != ".DS_Store" && !strings.HasPrefix(base, "._") {
			return h.Name, nil
		}
	}
}

// packingError rewrites a gzip or tar error to say that the layer is truncated or corrupt. It returns other errors
// unchanged, including errors that an outer layer has already rewritten.
func packingError(layer string, err error) error {
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the %s is truncated: copy or create it again", layer)
	case errors.Is(err, gzip.ErrChecksum), errors.Is(err, gzip.ErrHeader), errors.Is(err, tar.ErrHeader), errors.As(err, new(flate.CorruptInputError)):
		// Don't use %w. In a .tar.gz file, a gzip error comes here twice, and would be blamed on the tar archive too.
		return fmt.Errorf("the %s is corrupt: %s", layer, err.Error())
	}
	return err
}

// skipPadding skips the zeros, whitespace and Ctrl-Z that block devices and text-mode transfers append to a binary
// file.
func skipPadding(in *bufio.Reader) {
	for {
		b, _ := in.Peek(max(in.Buffered(), 1))
		n := len(b) - len(bytes.TrimLeft(b, "\x00\r\n \x1a"))
		_, _ = in.Discard(n)
		if n == 0 {
			return
		}
	}
}

// ignoreRest discards and counts the remaining bytes, then returns io.EOF. Reading to the end also makes the enclosing
// gzip or tar layers verify that they are intact.
func (u *unpacker) ignoreRest(in io.Reader) error {
	n, err := io.Copy(io.Discard, in)
	u.ignored += n
	return cmp.Or(err, io.EOF)
}

// fromUTF16 returns a reader that converts UTF-16 to UTF-8. It keeps the byte-order mark.
func fromUTF16(in *bufio.Reader, order binary.ByteOrder) io.Reader {
	var converted bytes.Buffer
	return readerFunc(func(b []byte) (int, error) {
		// Normally, one pass is enough. If only half of a surrogate pair has arrived, a second pass waits for all four
		// bytes.
		for need := 2; converted.Len() == 0; need = 4 {
			units, err := in.Peek(max(in.Buffered(), need))
			if errors.Is(err, io.EOF) && len(units) > 0 {
				err = errors.New("the input ends in the middle of a character")
			}
			if err != nil {
				return 0, err
			}

			text, n := appendUTF16(converted.AvailableBuffer(), units, order)
			if n == 0 && len(units) >= 4 {
				return 0, errors.New("the UTF-16 text contains an unpaired surrogate")
			}
			converted.Write(text)
			_, _ = in.Discard(n)
		}
		return converted.Read(b)
	})
}

// appendUTF16 converts UTF-16 to UTF-8 and appends it to text. It stops at the first incomplete or invalid character. n
// is the number of input bytes consumed.
func appendUTF16(text, units []byte, order binary.ByteOrder) (_ []byte, n int) {
	for ; n+2 <= len(units); n += 2 {
		r := rune(order.Uint16(units[n:]))
		if utf16.IsSurrogate(r) {
			if n+4 > len(units) {
				break
			}
			if r = utf16.DecodeRune(r, rune(order.Uint16(units[n+2:]))); r == utf8.RuneError {
				break
			}
			n += 2
		}
		text = utf8.AppendRune(text, r)
	}
	return text, n
}
