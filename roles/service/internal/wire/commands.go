// This file defines the messages for one-off commands: claims, results, and the streams of `env exec`.

package wire

import (
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// claimPrefix is a prefix of Fetch.Digest. It marks a request for permission to start a command,
// instead of a request for a file. The response is a ClaimedCommand.
const claimPrefix = "claim:"

// Claim is a host's request for permission to start a command using a given instance of the service. The database
// grants each command to only one Nonce. A command therefore never starts twice, even if the coordinator's order
// arrives late, twice, or after a reboot. The command's lease is timed from just before the first request.
type Claim struct{ Command, Instance, Nonce string }

// Fetch encodes the claim as a Fetch request.
func (c Claim) Fetch(environment string) Fetch {
	return Fetch{Environment: environment, Digest: claimPrefix + c.Command + ":" + c.Instance + ":" + c.Nonce}
}

// ClaimOf decodes a host's claim to run a command from f.Digest, and reports whether the field holds one.
func (f Fetch) ClaimOf() (Claim, bool) {
	text, ok := strings.CutPrefix(f.Digest, claimPrefix)
	if parts := strings.Split(text, ":"); ok && len(parts) == 3 {
		return Claim{parts[0], parts[1], parts[2]}, true
	}
	return Claim{}, false
}

// ClaimedCommand is what a host needs to run a command that it has claimed.
type ClaimedCommand struct {
	Task string `json:"task,omitempty"` // the name of the task; "" for `env exec`
	model.ExecRequest
	Repository *Repository `json:"repository,omitempty"` // set for a task that runs restic
}

// Lease returns the longest time that the command can run after the daemon has allowed the host to
// start it. It includes a margin for killed processes and their container to exit.
func (c ClaimedCommand) Lease(r model.Revision) time.Duration {
	const margin = 25 * time.Second
	return time.Duration(c.Timeout+r.Service.Drain) + margin
}

// MaxCommandLog is the maximum size of the log in a CommandReport, in bytes.
const MaxCommandLog = 32 << 10

// CommandReport is a command that runs on the host, or has ended there.
type CommandReport struct {
	ID       string             `json:"id"`
	Task     string             `json:"task,omitempty"`
	State    model.CommandState `json:"state"`
	ExitCode *int               `json:"exit_code,omitempty"`
	Reason   string             `json:"reason,omitempty"`
	Log      string             `json:"log,omitempty"` // the output, with secrets masked
	Backup   *BackupResult      `json:"backup,omitempty"`
}

// StreamRequest either sends input to a command of `env exec`, or waits briefly for the command's output.
type StreamRequest struct {
	Command string              `json:"command"`
	Input   *model.CommandInput `json:"input,omitempty"`
	After   int64               `json:"after,omitempty"`
	// CancelBy, if set, turns the request into a cancellation of the command or task. It is the name of the user who cancels.
	CancelBy string `json:"cancel_by,omitempty"`
}

// StreamAnswer answers a StreamRequest.
type StreamAnswer struct {
	Unknown   bool          `json:"unknown,omitempty"`   // the host has not started the command, or no longer tracks it
	Cancelled bool          `json:"cancelled,omitempty"` // the command is being stopped
	Taken     bool          `json:"taken,omitempty"`
	Chunks    []model.Chunk `json:"chunks,omitempty"`
	Next      int64         `json:"next,omitempty"`
	Dropped   bool          `json:"dropped,omitempty"`
	End       bool          `json:"end,omitempty"` // true if Chunks contains the last of the output
}
