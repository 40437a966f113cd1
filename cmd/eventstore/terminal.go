package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/term"

	"github.com/goeventstore/eventstore/internal/cli/program"
)

// standardStreams returns the process's standard input, output and error.
func standardStreams() stdio {
	is := func(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
	return stdio{os.Stdin, os.Stdout, os.Stderr, is(os.Stdin), is(os.Stdout), is(os.Stderr)}
}

// width returns the terminal's width in columns, or 0 if standard output is not a terminal.
func (std stdio) width() (columns int) {
	w, _ := std.out.(pipeWriter)
	if w.file != nil && std.outTerminal {
		columns, _, _ = term.GetSize(int(w.file.Fd()))
	}
	return max(columns, 0)
}

// errClosedPipe means that the program reading our output, such as head, has exited. The CLI then exits without a
// message.
var errClosedPipe = errors.New("standard output is closed")

// pipeWriter wraps standard output and turns a broken pipe into errClosedPipe, for a quiet exit. The system error alone
// is ambiguous: a closed network connection causes it too, and that failure must be reported.
type pipeWriter struct {
	to   io.Writer
	file *os.File // the underlying file, or nil if standard output is not a file
}

// newPipeWriter wraps standard output. Once ctx is done, writes time out if the reader is too slow, so that the program
// can exit.
func newPipeWriter(ctx context.Context, out io.Writer) pipeWriter {
	file, _ := out.(*os.File)
	return pipeWriter{to: program.AbandonAfter(ctx, out, program.OutputTimeout), file: file}
}

// Write implements io.Writer.
func (w pipeWriter) Write(b []byte) (int, error) {
	const windowsBroken, windowsClosing = syscall.Errno(109), syscall.Errno(232)
	n, err := w.to.Write(b)
	brokenOnWindows := runtime.GOOS == "windows" && (errors.Is(err, windowsBroken) || errors.Is(err, windowsClosing))
	if errors.Is(err, syscall.EPIPE) || brokenOnWindows {
		err = errClosedPipe
	}
	return n, err
}

// confirmation holds the --yes flag of commands that destroy or replay data.
type confirmation struct {
	Yes bool `short:"y" help:"Do not ask for confirmation."`
}

// confirm describes what the command is about to do, such as "delete 3 events", and asks whether to continue. It
// returns nil if the user agrees or has passed --yes.
func (c confirmation) confirm(ctx context.Context, std stdio, format string, args ...any) error {
	what := printable(fmt.Sprintf(format, args...))
	switch {
	case c.Yes:
		_, _ = fmt.Fprintf(std.err, "This will %s.\n", what)
		return nil
	case !std.inTerminal:
		return fmt.Errorf("this would %s: add --yes to confirm", what)
	}

	_, _ = fmt.Fprintf(std.err, "This will %s. Continue? [y/N] ", what)
	answer, err := interruptible(ctx, func() (string, error) { return readAnswer(std.in) })
	if answer = strings.ToLower(strings.TrimSpace(answer)); err == nil && answer != "y" && answer != "yes" {
		return errors.New("nothing was changed")
	}
	return err
}

// done prints a success message, such as "Created the user ada". It prints nothing unless standard output is a
// terminal, so scripts get no extra output.
func (std stdio) done(format string, args ...any) {
	if std.outTerminal {
		_, _ = fmt.Fprintf(std.err, "%s.\n", printable(fmt.Sprintf(format, args...)))
	}
}

// doneUnless prints a success message if err is nil, and returns err.
func (std stdio) doneUnless(err error, format string, args ...any) error {
	if err == nil {
		std.done(format, args...)
	}
	return err
}

// askPassword prompts for a password without echoing it. If standard input is not a terminal, it reads the next line
// instead.
func askPassword(ctx context.Context, std stdio, prompt string) (string, error) {
	read := func() (string, error) { return readAnswer(std.in) }
	if f, isFile := std.in.(*os.File); isFile && std.inTerminal {
		fd := int(f.Fd())
		state, err := term.GetState(fd)
		if err != nil {
			return "", err
		}
		// Restore the terminal ourselves. After an interrupt, ReadPassword never returns, so echo would stay off.
		defer func() { _ = term.Restore(fd, state) }()
		read = func() (string, error) {
			b, err := term.ReadPassword(fd)
			return string(b), err
		}
	}

	if std.inTerminal {
		_, _ = fmt.Fprintf(std.err, "%s: ", printable(prompt))
		defer func() { _, _ = fmt.Fprintln(std.err) }()
	}
	return interruptible(ctx, read)
}

// interruptible runs read in a goroutine, and returns errInterrupted as soon as ctx is done. This is needed because
// Ctrl-C does not unblock a read from a terminal.
func interruptible(ctx context.Context, read func() (string, error)) (string, error) {
	var text string
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = read()
		done <- err
	}()

	select {
	case err := <-done:
		return text, err
	case <-ctx.Done():
		return "", errInterrupted
	}
}

// readAnswer reads one line. It reads a byte at a time, so that later lines stay available for the next prompt.
func readAnswer(in io.Reader) (string, error) {
	const limit = 4096
	var line []byte
	for b := make([]byte, 1); len(line) <= limit; line = append(line, b[0]) {
		_, err := io.ReadFull(in, b)
		switch {
		case errors.Is(err, io.EOF), err == nil && b[0] == '\n':
			if err := checkEncoding(line); err != nil {
				return "", fmt.Errorf("standard input %w", err)
			}
			return strings.TrimSuffix(strings.TrimPrefix(string(line), "\uFEFF"), "\r"), nil
		case err != nil:
			return "", err
		}
	}
	return "", fmt.Errorf("the line on standard input is longer than %d bytes", limit)
}
