// Command forgeyard is the whole product in one binary. This file only wires the command tree to the process.
package main

import "github.com/forgeyard/forgeyard/cmd/forgeyard/program"

// version is set by the linker: -ldflags "-X main.version=…".
var version string

func main() {
	dev, demo := devCommands()
	program.MainWith(program.Options{Version: version, Dev: dev, Demo: demo})
}
