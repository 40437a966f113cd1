package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
)

// startProcess starts a server that ends when its standard input ends. This also happens when this process is killed. It
// returns the first line of its output that contains ready, and a function that ends the server.
func startProcess(ctx context.Context, cmd *exec.Cmd, ready string) (line string, end func() error, err error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that an interrupt in the terminal does not reach it before it has lost its clients
	in, err := cmd.StdinPipe()
	if err != nil {
		return "", nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", nil, err
	}
	if err := cmd.Start(); err != nil {
		return "", nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = in.Close() })()
	var said []string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if said = append(said, lines.Text()); !strings.Contains(lines.Text(), ready) {
			continue
		}
		read := make(chan struct{})
		go func() {
			defer close(read)
			_, _ = io.Copy(io.Discard, out)
		}()
		return lines.Text(), func() error {
			_ = in.Close() // it may be closed already, because ctx has ended
			<-read
			return cmd.Wait()
		}, nil
	}
	_ = in.Close()
	return "", nil, errors.Join(fmt.Errorf("%s has ended:\n%s", cmd, strings.Join(said, "\n")), cmd.Wait())
}
