package program

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Signals catches Ctrl-C and SIGTERM for a program, so that its command can end in an orderly way.
type Signals struct {
	stop       context.CancelFunc
	interrupts chan os.Signal // package signal sends the first Ctrl-C; never closed
}

// CatchSignals returns a context that the first Ctrl-C or SIGTERM cancels.
func CatchSignals() (context.Context, *Signals) {
	s := &Signals{interrupts: make(chan os.Signal, 1)}
	// The signal cannot kill a background job that has inherited it as ignored, or process 1 of a container.
	if !signal.Ignored(os.Interrupt) && os.Getpid() != 1 {
		signal.Notify(s.interrupts, os.Interrupt)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	s.stop = stop
	return ctx, s
}

// Release stops catching the signals, so that the next one kills the program. It is safe for concurrent use.
func (s *Signals) Release() {
	s.stop()
	signal.Stop(s.interrupts)
}

// killTimeout limits the wait for a signal that the program has sent to itself, which can arrive on another thread.
const killTimeout = 5 * time.Second

// Exit ends the program with an exit code. After Ctrl-C, the program dies of SIGINT instead, because otherwise a shell
// would go on to the next command of its script. A command that runs until it is interrupted still exits with 0.
func (s *Signals) Exit(code int, runsUntilInterrupted bool) {
	s.Release()

	endedNormally := runsUntilInterrupted && code == 0
	if len(s.interrupts) > 0 && !endedNormally {
		dieOfInterrupt()
	}
	os.Exit(code)
}

// dieOfInterrupt sends SIGINT to this process. It returns on Windows, which cannot send the signal.
func dieOfInterrupt() {
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return
	}
	if self.Signal(os.Interrupt) == nil {
		time.Sleep(killTimeout)
	}
}
