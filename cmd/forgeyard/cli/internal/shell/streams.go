// This file describes the terminal or its substitute: its streams, its size, and whether to use colour.

package shell

import (
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/term"
)

// OwnSignals annotates a command that a closed terminal or pipe does not interrupt as Ctrl-C does.
const OwnSignals = "own-signals"

// IO holds a command's streams and environment. It is passed as an argument so that tests can replace it.
type IO struct {
	In       io.Reader
	Out, Err io.Writer
	Environ  []string // as os.Environ gives it
	InTTY    bool     // whether In is a terminal
	OutTTY   bool     // whether Out is a terminal
	Width    int      // columns of Out; 0 is unlimited
	ErrWidth int      // columns of Err; 0 is unlimited
	// Interrupts delivers each Ctrl-C until the returned function is called. The first one also cancels the command's
	// context. The field may be nil.
	Interrupts func() (<-chan os.Signal, func())
}

// System returns the process's own IO. A terminal is recognised by its ioctl: /dev/null is a character device too, and
// prompting there would hang for ever.
func System() IO {
	s := IO{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Environ: os.Environ(),
		InTTY: term.IsTerminal(int(os.Stdin.Fd())), OutTTY: term.IsTerminal(int(os.Stdout.Fd())),
		Interrupts: func() (<-chan os.Signal, func()) {
			ch := make(chan os.Signal, 2)
			signal.Notify(ch, os.Interrupt, syscall.SIGTERM)
			return ch, func() { signal.Stop(ch) }
		},
	}
	s.Width, s.ErrWidth = s.columnsOf(os.Stdout), s.columnsOf(os.Stderr)
	return s
}

// columnsOf returns the width of a terminal, or 0 if f is not one.
func (s IO) columnsOf(f *os.File) int {
	if !term.IsTerminal(int(f.Fd())) {
		return 0
	}
	if n, err := strconv.Atoi(s.Getenv("COLUMNS")); err == nil && n > 0 {
		return n
	}
	w, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return w
}

// Getenv returns the last value of a variable, "" when it is not set.
func (s IO) Getenv(name string) string {
	v, _ := s.LookupEnv(name)
	return v
}

// LookupEnv is like Getenv, but also reports whether the variable is set.
func (s IO) LookupEnv(name string) (string, bool) {
	for _, kv := range slices.Backward(s.Environ) {
		if n, v, ok := strings.Cut(kv, "="); ok && n == name {
			return v, true
		}
	}
	return "", false
}

// wantsColour reports whether to use colour. It checks the flag, NO_COLOR and CLICOLOR_FORCE in that order, and finally whether the output is a terminal that
// supports colour.
func (s IO) wantsColour(mode string) bool {
	force := s.Getenv("CLICOLOR_FORCE")
	switch {
	case mode == "never":
		return false
	case mode == "always":
		return true
	case s.Getenv("NO_COLOR") != "":
		return false
	case force != "" && force != "0":
		return true
	}
	return s.OutTTY && s.Getenv("TERM") != "dumb"
}
