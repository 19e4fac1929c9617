// Command confine executes its arguments under the supervisor that started it with disk.Start.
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
