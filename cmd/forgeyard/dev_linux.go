// This file adds forgeyard dev and demo, which use Linux's process and namespace calls.

package main

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/dev"
)

func devCommands() (fleet, demo *cobra.Command) { return dev.Command(), dev.DemoCommand() }
