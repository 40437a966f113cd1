package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/newfile"
)

// backup is the command backup.
type backup struct {
	File    string `arg:"" help:"File to write the backup to. It must not exist."`
	Connect string `default:"http://admin:changeit@127.0.0.1:2113" placeholder:"URL" help:"HTTP address of the server, with an administrator or operator (default: ${default})."`
}

// Validate is called by kong.
func (b *backup) Validate() error {
	if _, err := eventstore.ParseHTTPSide(b.Connect); err != nil {
		return fmt.Errorf("--connect: %w", err)
	}
	return nil
}

// Run writes a backup of a running server to a file. The file gets its name when it is complete and on disk.
func (b *backup) Run(ctx context.Context, std streams) error {
	var size int64
	err := newfile.Write(b.File, func(w io.Writer) error {
		body, err := b.request(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = body.Close() }()
		if size, err = io.Copy(w, body); err != nil {
			return fmt.Errorf("the backup is not complete and was removed: %w", err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return json.NewEncoder(std.out).Encode(struct {
		File  string `json:"file"`
		Bytes int64  `json:"bytes"`
	}{b.File, size})
}

// request asks the server for a backup. The body fails if the server does not send all of it.
func (b *backup) request(ctx context.Context) (io.ReadCloser, error) {
	side, err := eventstore.ParseHTTPSide(b.Connect)
	if err != nil {
		return nil, err
	}
	scheme := "http://"
	if side.TLS != nil {
		scheme = "https://"
	}
	url := scheme + side.Addrs[0] + "/admin/backup"
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	user, password, err := side.Credentials(ctx)
	if err != nil {
		return nil, err
	}
	r.SetBasicAuth(user, password)
	transport := &http.Transport{DialContext: side.Dial, TLSClientConfig: side.TLS, DisableKeepAlives: true, ResponseHeaderTimeout: side.Timeout}
	reply, err := transport.RoundTrip(r)
	switch {
	case err != nil:
		return nil, fmt.Errorf("back up %s: %w", url, err)
	case reply.StatusCode == http.StatusOK:
		return reply.Body, nil
	}
	text, _ := io.ReadAll(io.LimitReader(reply.Body, 300))
	_ = reply.Body.Close()
	if reply.StatusCode == http.StatusUnauthorized {
		return nil, fmt.Errorf("back up %s: the server refused the user %q: set --connect with an administrator or operator", url, user)
	}
	return nil, fmt.Errorf("back up %s: the server replied %s: %s", url, reply.Status, strings.TrimSpace(string(text)))
}
