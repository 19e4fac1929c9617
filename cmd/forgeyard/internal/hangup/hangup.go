// Package hangup keeps SIGHUP from killing a process in the middle of its work.
//
// This file is for long-running processes, to which reload scripts and log rotation send that signal.
package hangup

import (
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"golang.org/x/term"
)

// Handle makes the process log SIGHUP and keep running. If the process logs to a terminal, SIGHUP means that the terminal
// was closed, so Handle calls stop instead. Under nohup the signal stays ignored. The returned function removes the handler.
func Handle(log *slog.Logger, stop func()) (release func()) {
	if signal.Ignored(syscall.SIGHUP) {
		return func() {}
	}
	inTerminal := term.IsTerminal(int(os.Stderr.Fd()))
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	var handler sync.WaitGroup
	handler.Go(func() {
		for range signals {
			if inTerminal {
				log.Info("SIGHUP in a terminal: shutting down")
				stop()
			} else {
				log.Info("SIGHUP is ignored: restart this process to apply new settings")
			}
		}
	})
	return func() {
		signal.Stop(signals)
		close(signals)
		handler.Wait()
	}
}
