package program

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"
	"time"
)

// OutputTimeout is how long an interrupted program waits for the reader of its standard output or standard error.
const OutputTimeout = 5 * time.Second

// ErrAbandoned means that a writer from [AbandonAfter] timed out waiting for its reader. The program should exit
// without a message, because its standard error may be the same full pipe.
var ErrAbandoned = errors.New("the output was not read after an interrupt")

// ErrCut matches [ErrAbandoned], and means that the reader may have got only a part of the abandoned write.
var ErrCut = fmt.Errorf("%w, and may end in the middle of a line", ErrAbandoned)

// atomicWrite returns the size up to which a pipe takes all of a write or nothing, which POSIX calls PIPE_BUF.
func atomicWrite() int {
	switch runtime.GOOS {
	case "linux":
		return 4096
	case "windows": // promises nothing
		return 0
	}
	return 512
}

// AbandonAfter returns a writer that lets a program end although w blocks. A signal does not end a write to a full
// pipe.
//
// Until ctx is done, a write takes as long as w needs. From then on, all writes together wait for at most timeout, and
// then fail with [ErrAbandoned] or [ErrCut]. The time between writes does not count, so a command can go on working
// after an interrupt. An abandoned write keeps its goroutine until w returns or the process exits.
func AbandonAfter(ctx context.Context, w io.Writer, timeout time.Duration) io.Writer {
	a := &abandonableWriter{to: w, interrupted: ctx.Done()}
	a.timeLeft.Store(int64(timeout))
	return a
}

type abandonableWriter struct {
	to          io.Writer
	interrupted <-chan struct{} // closed when the program is interrupted
	timeLeft    atomic.Int64    // how long writes may still wait after the interrupt, as a time.Duration
}

type writeResult struct {
	n   int
	err error
}

// Write implements io.Writer.
func (a *abandonableWriter) Write(b []byte) (int, error) {
	if a.timeLeft.Load() <= 0 {
		return 0, ErrAbandoned
	}

	text := bytes.Clone(b)               // an abandoned write would still use b after we return
	written := make(chan writeResult, 1) // buffered, so that an abandoned write's goroutine can exit
	go func() {
		n, err := a.to.Write(text)
		written <- writeResult{n, err}
	}()

	select {
	case r := <-written:
		return r.n, r.err
	case <-a.interrupted:
	}

	start := time.Now()
	select {
	case r := <-written:
		a.timeLeft.Add(-int64(time.Since(start)))
		return r.n, r.err
	case <-time.After(time.Duration(a.timeLeft.Load())):
		a.timeLeft.Store(0)
		if len(b) > atomicWrite() {
			return 0, ErrCut
		}
		return 0, ErrAbandoned
	}
}
