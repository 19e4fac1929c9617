// This file is for commands, which must finish their clean-up when their terminal or their reader is gone.

package hangup

import (
	"os"
	"os/signal"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Interrupt calls cancel when the terminal is closed, or when a write finds that the reader of the standard output or
// error has exited. Neither kills the process, however often it happens: such writes fail instead. Under nohup, SIGHUP
// stays ignored. The returned function removes the handler.
func Interrupt(cancel func()) (release func()) {
	// Each signal has its own channel, so that a burst of one cannot displace the other.
	hangups, brokenPipes := make(chan os.Signal, 1), make(chan os.Signal, 1)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(hangups, syscall.SIGHUP)
	}
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	released := make(chan struct{})
	var handler sync.WaitGroup
	handler.Go(func() {
		for {
			select {
			case <-hangups:
				// Both the shell and the kernel send it. The programs that the clean-up starts inherit this setting.
				signal.Ignore(syscall.SIGHUP)
				cancel()
			case <-brokenPipes:
				if ReaderIsGone() { // A write to a broken network connection raises this signal too.
					cancel()
				}
			case <-released:
				return
			}
		}
	})
	return func() {
		signal.Stop(hangups)
		signal.Stop(brokenPipes)
		close(released)
		handler.Wait()
	}
}

// ReaderIsGone reports whether the other end of the standard output or error has been closed.
func ReaderIsGone() bool {
	streams := []unix.PollFd{
		{Fd: int32(unix.Stdout), Events: unix.POLLOUT}, {Fd: int32(unix.Stderr), Events: unix.POLLOUT},
	}
	_, _ = unix.Poll(streams, 0) // After an error no event is set, and the next write asks again.
	return (streams[0].Revents|streams[1].Revents)&(unix.POLLERR|unix.POLLHUP) != 0
}
