// This file defines the warnings of hosts and of commands, in a form that programs can read.

package model

import "strings"

// HostWarning is a problem of a running service that leaves it healthy. Programs must check its Code; its Text is only for people.
type HostWarning struct {
	Host string `json:"host"`
	// Code names the kind of warning, such as blocked, out-of-memory or unkept-volume. Codes never change, but releases add new ones.
	Code string `json:"code"`
	Text string `json:"text"`
	// Uses is set with the code blocked if a process cannot connect to an environment that it uses.
	Uses bool `json:"uses,omitempty"`
}

// LogWarning begins each line of a command's log that is a warning. It is part of the log's format, and never changes.
const LogWarning = "== warning: "

// Warnings returns the warnings in the command's log.
func (c Command) Warnings() (warnings []string) {
	for line := range strings.Lines(c.Log) {
		if warning, found := strings.CutPrefix(strings.TrimSpace(line), LogWarning); found {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}
