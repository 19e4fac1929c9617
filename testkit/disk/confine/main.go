// Command confine runs the command line given in its arguments, so that a test can inject disk faults into it. It must be started by disk.Start.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/forgeyard/forgeyard/testkit/disk"
)

func main() {
	err := errors.New("usage: confine PROGRAM [ARG…], started by disk.Start")
	if disk.Supervised() && len(os.Args) > 1 {
		err = disk.Become(os.Args[1:])
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
