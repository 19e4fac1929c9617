// This file contains the interfaces that a publisher implements, and their argument types.

package model

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/forgeyard/forgeyard/fsm"
)

// Publisher is a destination that serves release files, and for each channel a pointer to its current release. It only has to
// provide an atomic compare-and-swap of the pointer, which the coordinator uses to shut out its predecessors.
//
// Calls may be concurrent and may be repeated. An error that wraps ErrRefused fails the promotion. Every other
// error means that the outcome is unknown; the coordinator reads the pointer and tries again.
type Publisher interface {
	// PutFile durably stores one file of a release, and never overwrites a file. If the file already
	// exists, PutFile succeeds if the content is the same, and returns ErrRefused otherwise.
	PutFile(ctx context.Context, project, version string, f File, open Opener) error
	// ReadPointer returns a channel's pointer and its revision; the revision is "" when there is no pointer.
	ReadPointer(ctx context.Context, project, channel string) (Pointer, Revision, error)
	// SwapPointer updates a channel's pointer to p by compare-and-swap. `old` is the Revision that
	// ReadPointer returned. If the pointer has changed since, SwapPointer returns ErrPointerChanged.
	SwapPointer(ctx context.Context, p Pointer, old Revision) error
}

// Remover is a Publisher that can remove the files of a deleted release. Any other publisher keeps them.
type Remover interface {
	// RemoveFile removes a file that PutFile stored. It succeeds if the file is missing. It also
	// succeeds if the file has different content, and then leaves it in place.
	RemoveFile(ctx context.Context, project, version string, f File) error
}

// Opener opens the content of a file. The content is verified only once Read has returned io.EOF.
type Opener func(context.Context) (io.ReadCloser, error)

// Revision identifies one version of a published channel pointer, like an ETag.
type Revision string

// Notifier receives each published promotion, in the order of the channel's history. Its errors have the same meaning
// as those of a Publisher.
type Notifier interface {
	// Notify tells the receiver which release the channel now points to. The parameter key is an
	// idempotency key, which stays the same across retries.
	Notify(ctx context.Context, key string, p Pointer) error
}

// Inspector is a Notifier that can ask the recipient whether a notification has arrived. The coordinator asks before it sends a notification again.
type Inspector interface {
	Notifier
	// Received reports whether the notification with this key has arrived.
	Received(ctx context.Context, key string) (bool, error)
}

// Pointer names the current release of a channel. Publishers store it as JSON.
type Pointer struct {
	Project string `json:"project"`
	Channel string `json:"channel"`
	// Version and Promotion are empty if the channel has no release yet. The Pointer then serves only to
	// record the release coordinator's epoch at the publisher.
	Version   string `json:"version,omitempty"`
	Promotion string `json:"promotion,omitempty"`
	Seq       int64  `json:"seq"`
	Files     []File `json:"files,omitempty"`

	// These fields identify the coordinator that wrote this Pointer. They act as a fence: within one
	// cluster, a coordinator with a lower (generation, epoch) must not overwrite the Pointer.
	Cluster    string         `json:"cluster"`
	Generation fsm.Generation `json:"generation"`
	Epoch      fsm.Epoch      `json:"epoch"`
	// Writes is a counter that increases each time the pointer is written, so that no two writes have the same content or ETag.
	Writes int64 `json:"writes,omitempty"`
}

// The errors that a publisher returns.
var (
	ErrRefused        = errors.New("refused")                                  // nothing was changed, and a retry cannot succeed
	ErrPointerChanged = errors.New("the channel pointer changed concurrently") // the caller must read the pointer again
)

// Refusef returns an error that wraps ErrRefused.
func Refusef(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrRefused, fmt.Errorf(format, args...))
}
