package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/base/newfile"
)

// backup implements the backup command.
type backup struct {
	httpConnection `embed:""`

	File string `arg:"" help:"Destination file, which must not exist yet, or - for standard output."`
}

// Run writes a backup of a running server to a file. The file appears under its name only once it is complete and on
// disk.
func (b *backup) Run(ctx context.Context, std stdio) error {
	if b.File == "-" {
		if std.outTerminal {
			return errors.New("cannot write a binary backup to a terminal: pass a file name, or redirect standard output")
		}
		_, err := b.download(ctx, std, std.out)
		return err
	}

	var size int64
	err := newfile.Write(b.File, func(f *os.File) (err error) {
		size, err = b.download(ctx, std, f)
		return err
	})
	if err != nil {
		return err
	}

	std.done("Saved the backup to %q", b.File)
	return newEncoder(std.out).Encode(struct {
		File  string `json:"file"`
		Bytes int64  `json:"bytes"`
	}{b.File, size})
}

// download requests a backup from the server and copies it to the writer. It fails if the server sends no data for
// longer than the timeout.
func (b *backup) download(ctx context.Context, std stdio, to io.Writer) (size int64, err error) {
	text, opts, err := b.httpTarget(ctx, std)
	if err != nil {
		return 0, err
	}
	side, err := private.ParseHTTPSide(text, opts...)
	if err != nil {
		return 0, err
	}

	b.waitForServer(ctx, side.Addrs[:1])
	url := "http://" + side.Addrs[0] + "/admin/backup"
	if side.TLS != nil {
		url = strings.Replace(url, "http", "https", 1)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	body := &stallGuard{timeout: max(side.Timeout, b.wait)}
	body.timer = time.AfterFunc(body.timeout, func() {
		cancel(fmt.Errorf("no data received from the server for %v: use --timeout to wait longer", body.timeout))
	})
	defer body.timer.Stop()
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			err = fmt.Errorf("back up %s: %w", url, err)
		}
	}()

	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, err
	}
	r.SetBasicAuth(b.target.User, b.target.Password)
	reply, err := askByNameOrAddress(&http.Transport{DialContext: side.Dial, TLSClientConfig: side.TLS, DisableKeepAlives: true}, r)
	if err != nil {
		return 0, err
	}
	defer func() { _ = reply.Body.Close() }()

	body.from = reply.Body
	switch reply.StatusCode {
	case http.StatusOK:
		return copyDatabase(to, body)
	case http.StatusUnauthorized:
		return 0, fmt.Errorf("the server rejected the user %q: pass the credentials of an admin or operator in --connect", b.target.User)
	}

	reason, _ := io.ReadAll(io.LimitReader(body, 300))
	return 0, fmt.Errorf("the server responded with %s: %s", reply.Status, strings.TrimSpace(string(reason)))
}

// askByNameOrAddress sends r, which must have no body. After status 400, it retries with the server's IP address in the
// Host header. The embedded server answers 400 when it does not recognize the host name.
func askByNameOrAddress(transport *http.Transport, r *http.Request) (*http.Response, error) {
	byAddress := r.Clone(r.Context())
	trace := &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) { byAddress.Host = c.Conn.RemoteAddr().String() }}
	reply, err := transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	if err != nil || reply.StatusCode != http.StatusBadRequest {
		return reply, err
	}
	_ = reply.Body.Close()
	return transport.RoundTrip(byAddress)
}

// stallGuard detects a server that has stopped sending data. It stops its timer after each Read, so time spent writing
// the backup does not count toward the timeout.
type stallGuard struct {
	from    io.Reader
	timer   *time.Timer
	timeout time.Duration
}

// Read implements io.Reader.
func (g *stallGuard) Read(b []byte) (int, error) {
	g.timer.Reset(g.timeout)
	defer g.timer.Stop()
	return g.from.Read(b)
}

// copyDatabase copies a bbolt database file. It fails if the input is not such a file, or if its size differs from the
// size in its header.
func copyDatabase(to io.Writer, from io.Reader) (int64, error) {
	const magic, magicAt, pageSizeAt, pagesAt, headerSize = 0xED0CDAED, 16, 24, 56, 64
	in := bufio.NewReader(from)
	header, err := in.Peek(headerSize)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}

	// The file uses the byte order of the server's machine, so try both.
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(header) < headerSize || order.Uint32(header[magicAt:]) != magic {
			continue
		}

		want := int64(order.Uint32(header[pageSizeAt:])) * int64(order.Uint64(header[pagesAt:]))
		size, err := io.Copy(to, io.LimitReader(in, want+1))
		if err == nil && size != want {
			err = fmt.Errorf("received %d bytes, expected %d", size, want)
		}
		if err != nil {
			return 0, fmt.Errorf("the backup is incomplete: %w", err)
		}
		return size, nil
	}
	return 0, fmt.Errorf("the response is not a database (it starts with %q): check that the address is that of eventstore serve rather than a proxy", header)
}
