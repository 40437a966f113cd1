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

// standardStreams returns the streams of the process.
func standardStreams() streams {
	is := func(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
	return streams{os.Stdin, os.Stdout, os.Stderr, is(os.Stdin), is(os.Stdout), is(os.Stderr)}
}

// width returns the number of columns of the standard output, or 0 if it is not a terminal.
func (std streams) width() (columns int) {
	w, _ := std.out.(pipeWriter)
	if w.file != nil && std.outTerminal {
		columns, _, _ = term.GetSize(int(w.file.Fd()))
	}
	return max(columns, 0)
}

// errClosedPipe says that the reader of the standard output has ended. The program then ends without a message.
var errClosedPipe = errors.New("standard output is closed")

// pipeWriter returns errClosedPipe for a closed pipe. A closed network connection has the same system error, and must
// be reported.
type pipeWriter struct {
	to   io.Writer
	file *os.File // the standard output, or nil if it is not a file
}

// newPipeWriter wraps the standard output. Once ctx is done, the writer gives up on a reader that takes too long.
func newPipeWriter(ctx context.Context, out io.Writer) pipeWriter {
	file, _ := out.(*os.File)
	return pipeWriter{to: program.AbandonAfter(ctx, out, program.OutputTimeout), file: file}
}

// Write implements io.Writer.
func (w pipeWriter) Write(b []byte) (int, error) {
	const windowsBroken, windowsClosing = syscall.Errno(109), syscall.Errno(232)
	n, err := w.to.Write(b)
	if errors.Is(err, syscall.EPIPE) || runtime.GOOS == "windows" && (errors.Is(err, windowsBroken) || errors.Is(err, windowsClosing)) {
		err = errClosedPipe
	}
	return n, err
}

// confirmation has the flag of the commands that destroy or replay data.
type confirmation struct {
	Yes bool `short:"y" help:"Do not ask for confirmation."`
}

// confirm says what the command will do, such as "delete 3 events". It returns nil if the user agrees.
func (c confirmation) confirm(ctx context.Context, std streams, format string, args ...any) error {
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

// done tells a person what a command has changed, such as "Created the user ada". Scripts get no further output.
func (std streams) done(format string, args ...any) {
	if std.outTerminal {
		_, _ = fmt.Fprintf(std.err, "%s.\n", printable(fmt.Sprintf(format, args...)))
	}
}

// doneUnless calls done if err is nil, and returns err.
func (std streams) doneUnless(err error, format string, args ...any) error {
	if err == nil {
		std.done(format, args...)
	}
	return err
}

// askPassword reads a password from the terminal without showing it, or else from the next line of the standard input.
func askPassword(ctx context.Context, std streams, prompt string) (string, error) {
	read := func() (string, error) { return readAnswer(std.in) }
	if f, isFile := std.in.(*os.File); isFile && std.inTerminal {
		fd := int(f.Fd())
		state, err := term.GetState(fd)
		if err != nil {
			return "", err
		}
		defer func() { _ = term.Restore(fd, state) }() // after an interrupt, ReadPassword does not return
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

// interruptible calls read, but returns as soon as ctx ends. An interrupt does not end a read from a terminal.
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

// readAnswer reads one line, and nothing after it.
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
