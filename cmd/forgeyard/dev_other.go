//go:build !linux

// On systems other than Linux, the binary has no `forgeyard dev` and `forgeyard demo`.

package main

import "github.com/spf13/cobra"

func devCommands() (fleet, demo *cobra.Command) { return nil, nil }
