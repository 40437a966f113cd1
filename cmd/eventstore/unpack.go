package main

import (
	"archive/tar"
	"bufio"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	// maxPacking limits how deeply gzip and tar can be nested in an input. For example, a .tar.gz that contains a .gz
	// file has three layers.
	maxPacking = 4
	gzipMagic  = "\x1f\x8b"
	// A tar archive is recognized by this string at this offset.
	tarMagic, tarMagicAt = "ustar", 257
)

// unpacked is the text of an input file.
type unpacked struct {
	*bufio.Reader

	member string // the name of the file in a tar archive; empty without an archive
}

// unpack returns the text in r, without gzip, tar and a byte-order mark. UTF-16 that has a mark becomes UTF-8. Other
// text stays as it is, so that the caller can reject it.
//
// It recognizes gzip and tar by their content, because standard input has no name, and browsers may decompress a
// download without renaming it.
func unpack(ctx context.Context, r io.Reader) (text unpacked, err error) {
	for range maxPacking + 1 {
		text.Reader = buffered(ctx, r)
		switch start := peekStart(text.Reader); {
		case strings.HasPrefix(start, gzipMagic):
			r, err = gunzip(text.Reader)
		case len(start) > tarMagicAt && start[tarMagicAt:] == tarMagic && strings.Contains(start, "\x00"):
			r, text.member, err = untar(text.Reader)
		case len(start) == len("1\n") && start[1] == '\n': // has no mark, and BOMOverride would wait for a third byte
			return text, nil
		default:
			text.Reader = buffered(ctx, transform.NewReader(text.Reader, unicode.BOMOverride(transform.Nop)))
			return text, nil
		}
		if err != nil {
			return text, err
		}
	}
	return text, fmt.Errorf("the file has more than %d layers of gzip and tar: unpack it first", maxPacking)
}

// readerFunc adapts a function to io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// buffered returns a buffered reader for r that fails once ctx is done. Its first error is permanent. Use it after
// every step of unpacking, because a little compressed input can keep the next step busy for a long time.
func buffered(ctx context.Context, r io.Reader) *bufio.Reader {
	var err error
	return bufio.NewReaderSize(readerFunc(func(b []byte) (n int, _ error) {
		if err == nil {
			err = ctx.Err()
		}
		if err == nil {
			n, err = r.Read(b)
		}
		return n, err
	}), 64<<10)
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

// gunzip decompresses one or more concatenated gzip files.
func gunzip(in io.Reader) (io.Reader, error) {
	explain := func(err error) error {
		return packingError("gzip data is truncated, damaged or followed by other bytes", err)
	}

	z, err := gzip.NewReader(in)
	return readerFunc(func(b []byte) (int, error) {
		n, err := z.Read(b)
		return n, explain(err)
	}), explain(err)
}

// untar returns the content and the name of the only file in a tar archive. If anything follows that file, the reader
// fails at its end.
func untar(in *bufio.Reader) (_ io.Reader, name string, err error) {
	explain := func(err error) error { return packingError("tar archive is truncated or damaged", err) }

	archive := tar.NewReader(in)
	name, err = nextFile(archive)
	if errors.Is(err, io.EOF) {
		return nil, "", errors.New("the tar archive contains no file")
	}

	return readerFunc(func(b []byte) (int, error) {
		n, err := archive.Read(b)
		if n > 0 {
			return n, nil // any error is returned again by the next read
		}
		if errors.Is(err, io.EOF) {
			err = cmp.Or(checkEndOfTar(archive, in), io.EOF)
		}
		return 0, explain(err)
	}), name, explain(err)
}

// checkEndOfTar returns an error if the archive has another file, or if in has more than padding after the archive.
// Either may hold events. It reads all of in, so that an enclosing gzip file verifies its checksum.
func checkEndOfTar(archive *tar.Reader, in *bufio.Reader) error {
	second, err := nextFile(archive)
	if err == nil {
		return fmt.Errorf("the tar archive contains a second file, %q: unpack it, and use one file at a time", second)
	}
	if !errors.Is(err, io.EOF) {
		return err
	}

	for {
		switch b, err := in.ReadByte(); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case b != 0:
			return errors.New("the tar archive is followed by other bytes: unpack it, and use one file at a time")
		}
	}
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

// packingError adds a diagnosis to an error of gzip or tar about its data. It returns other errors unchanged.
func packingError(diagnosis string, err error) error {
	isAboutData := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, gzip.ErrChecksum) || errors.Is(err, gzip.ErrHeader) ||
		errors.Is(err, tar.ErrHeader) || errors.As(err, new(flate.CorruptInputError))
	if !isAboutData {
		return err
	}

	// Don't use %w. In a .tar.gz file, a gzip error comes here twice, and would be blamed on the tar archive too.
	return fmt.Errorf("the %s (%s): copy or create it again", diagnosis, err.Error())
}
