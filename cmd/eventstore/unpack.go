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
	// maxPacking limits the layers around the text. A compressed tar archive with a compressed file has three.
	maxPacking = 4
	gzipMagic  = "\x1f\x8b"
	// A tar archive has tarMagic at the offset tarMagicAt.
	tarMagic, tarMagicAt = "ustar", 257
)

// unpacker turns an input into UTF-8 text. It looks at the content and not at the name, because browsers unpack a file and
// keep its name.
type unpacker struct {
	stopped func() error // of the context

	member  string // the file of a tar archive that is read
	ignored int64  // bytes after the end of compressed data or of an archive, except padding
}

func newUnpacker(ctx context.Context) *unpacker { return &unpacker{stopped: ctx.Err} }

// readerFunc is an io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// buffered returns a reader that fails when the context ends, and repeats its first error. Each layer needs that check,
// because one read of a compressed layer can give much work to the next one.
func (u *unpacker) buffered(r io.Reader) *bufio.Reader {
	var err error
	return bufio.NewReaderSize(readerFunc(func(b []byte) (n int, _ error) {
		if err == nil {
			err = u.stopped()
		}
		if err == nil {
			n, err = r.Read(b)
		}
		return n, err
	}), 64<<10)
}

// text removes gzip and tar, and converts UTF-16 that begins with a byte-order mark. It waits for at most the first line.
func (u *unpacker) text(r io.Reader) (*bufio.Reader, error) {
	for range maxPacking + 1 {
		in := u.buffered(r)
		var err error
		switch begin := beginning(in); {
		case strings.HasPrefix(begin, gzipMagic):
			r, err = u.gunzip(in)
		case len(begin) > tarMagicAt && begin[tarMagicAt:] == tarMagic && strings.Contains(begin, "\x00"):
			r, err = u.untar(in)
		case strings.HasPrefix(begin, "\xFF\xFE\x00\x00"), strings.HasPrefix(begin, "\x00\x00\xFE\xFF"):
			err = errors.New("the text is UTF-32: save the file as UTF-8")
		case strings.HasPrefix(begin, "\xFF\xFE"):
			return u.buffered(fromUTF16(in, binary.LittleEndian)), nil
		case strings.HasPrefix(begin, "\xFE\xFF"):
			return u.buffered(fromUTF16(in, binary.BigEndian)), nil
		default:
			return in, checkPacking(begin)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the file has more than %d layers of gzip and tar: unpack it first", maxPacking)
}

// beginning returns enough bytes to recognize a format, but does not wait for more than a line. The next read gets an error.
func beginning(in *bufio.Reader) string {
	for n := 1; ; n++ {
		b, err := in.Peek(n)
		if err != nil || b[n-1] == '\n' || n == tarMagicAt+len(tarMagic) {
			return string(b)
		}
	}
}

func checkPacking(begin string) error {
	for magic, kind := range map[string]string{
		"PK\x03\x04": "zip", "\x28\xb5\x2f\xfd": "zstd", "\xfd7zX": "xz", "BZh": "bzip2", "7z\xbc\xaf": "7z", "\x04\x22\x4d\x18": "lz4",
	} {
		if strings.HasPrefix(begin, magic) {
			return fmt.Errorf("the file is compressed with %s, but only gzip and tar are supported: unpack it first", kind)
		}
	}
	return nil
}

// gunzip returns the content of one or more gzip files that follow each other.
func (u *unpacker) gunzip(in *bufio.Reader) (io.Reader, error) {
	z, err := gzip.NewReader(in)
	return readerFunc(func(b []byte) (int, error) {
		for {
			z.Multistream(false) // it would take padding for a damaged header
			n, err := z.Read(b)
			if n > 0 {
				return n, nil // z repeats its error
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

// untar returns the content of the only file in an archive. If there is a second one, that is an error at the end of the first.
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
			return n, nil // the next read gets the error again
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

// nextFile moves to the next regular file of an archive, except those that macOS adds.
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

// packingError says that a layer is cut off or damaged. Other errors, such as those of an outer layer, stay as they are.
func packingError(layer string, err error) error {
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the %s is truncated: copy or create it again", layer)
	case errors.Is(err, gzip.ErrChecksum), errors.Is(err, gzip.ErrHeader), errors.Is(err, tar.ErrHeader), errors.As(err, new(flate.CorruptInputError)):
		return fmt.Errorf("the %s is corrupt: %s", layer, err.Error()) // without %w, so that an inner layer leaves it alone
	}
	return err
}

// skipPadding skips what block devices and text transfers add to a binary file.
func skipPadding(in *bufio.Reader) {
	for {
		b, _ := in.Peek(max(in.Buffered(), 1))
		n := len(b) - len(bytes.TrimLeft(b, "\x00\r\n \x1a"))
		if _, _ = in.Discard(n); n == 0 {
			return
		}
	}
}

// ignoreRest counts the remaining bytes, and returns io.EOF. The outer layers check their own ends during that read.
func (u *unpacker) ignoreRest(in io.Reader) error {
	n, err := io.Copy(io.Discard, in)
	u.ignored += n
	return cmp.Or(err, io.EOF)
}

// fromUTF16 converts UTF-16 to UTF-8. The byte-order mark stays.
func fromUTF16(in *bufio.Reader, order binary.ByteOrder) io.Reader {
	var converted bytes.Buffer
	return readerFunc(func(b []byte) (int, error) {
		for need := 2; converted.Len() == 0; need = 4 { // the second turn is for a surrogate pair that was not complete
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

// appendUTF16 converts the characters before the first incomplete or invalid one. n is how many bytes of units they have.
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
