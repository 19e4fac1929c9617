//go:build !linux

// Other systems get the client, without forgeyard dev and demo.

package main

import "github.com/spf13/cobra"

func devCommands() (fleet, demo *cobra.Command) { return nil, nil }
