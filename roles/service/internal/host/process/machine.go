// Package process starts, restarts and stops the processes of an environment.
//
// This file defines the Machine interface. Package machine is the real one, and hosttest simulates one.
package process

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/probe"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Machine runs processes. Its methods are called concurrently.
type Machine interface {
	probe.Network
	// Run returns when the command and all its descendants have ended; nil means exit status 0. When ctx ends they
	// get SIGTERM, and SIGKILL after the command's Grace.
	Run(ctx context.Context, c Command) error
	// ReservePort returns a free port on 127.0.0.1 for a process to listen on.
	ReservePort() (port int, release func(), err error)
}

// Purpose says why a command runs. Its value is the key under which service.yaml defines the command.
type Purpose string

// These are the purposes for which a command is run.
const (
	Run        Purpose = "run"
	Before     Purpose = "before"
	Activate   Purpose = "activate"
	Deactivate Purpose = "deactivate"
	Check      Purpose = "check"
	Task       Purpose = "task"
	Exec       Purpose = "exec"
	Load       Purpose = "load"
)

// Command is a process to run.
type Command struct {
	Purpose Purpose
	Argv    []string
	Env     map[string]string
	Dir     string        // the revision's folder
	Folder  folder.Folder // where the machine creates the data folder and the volumes: the environment's folder, or its Scratch
	Service model.Service
	Output  io.Writer
	Grace   time.Duration
	// Disposable makes Runner kill the command as soon as it is cancelled, because its files are then discarded.
	Disposable bool
	// KeepsFiles gives a command in a scratch folder its time to stop, because its files are used afterwards.
	KeepsFiles bool
	// Isolated gives a container no network, whose set-up takes longer than a short command does.
	Isolated bool
	// OffersOwner gives a container $FORGEYARD_AS_OWNER, which runs a command as the owner of the working directory.
	OffersOwner bool
	// Until is the deadline at which all of the command's processes are killed, even if the keeper hangs. Zero means no deadline.
	Until   time.Time
	Warn    func(wire.WarningCode, string) // receives what the operator should know about a long-running process; it may be nil
	Started func()                         // called once the process exists
	Note    func(string)                   // adds a line to the environment's log; it may be nil
	Killed  func()                         // called if processes were still running after Grace, and were killed; it may be nil
	// Spent receives the processor time of a command without Key and Image, once it has exited. It may be nil.
	Spent func(time.Duration)
	// Ready is called once a drill's container listens on ImagePort, unless that is 0, and passes health.command. It may be nil.
	Ready func()

	Key       string            // names a long-running process, so that the keeper's next binary can adopt it
	Name      string            // the name of the process or task, such as worker.2, or ""
	Attached  *Attachment       // connects the command to an interactive caller, in place of Output
	Image     *Image            // run in a container of this image; without Argv, run the image's command
	Args      []string          // the arguments for the image's ENTRYPOINT, if there is no Argv
	Limits    model.Limits      // the container's resource limits
	ImagePort int               // the port on which it listens in the container; 0 means $PORT
	Hosts     map[string]string // further names that the container resolves, with their IP addresses
	Publish   int               // the host's private port that is forwarded to the container; 0: none

	// Uses maps the name of each dependency to its address. If Blocked is not nil, the Machine probes these
	// addresses from the command's network while the command runs. It calls Blocked with each result: a
	// description of what blocks the connection, or "" if nothing does. Blocked is never called after Run returns.
	Uses    map[string]string
	Blocked func(problem string, uses bool) // uses is false if only other destinations are blocked.

	Yields bool // see model.Revision
	// Offline lets the command connect only to its own machine or container, and to Reachable. There the address
	// 0.0.0.0 stands for every host.
	Offline   bool
	Reachable []netip.AddrPort

	// UsedEnvironments lists the environments that the revision depends on. They must be stopped only after this command has stopped.
	UsedEnvironments []string
	// Interrupt requests that this long-running process be drained and restarted. It does not block. It is non-nil whenever Key is set.
	Interrupt func(why string)

	Copy io.Writer // receives a copy of the output, with secrets masked; Runner handles this, not the Machine
	// Omit, if set, reports whether an output line should be excluded from the log. Runner applies it, so a Machine need not.
	Omit func(line string) bool
}

// Memory describes the memory of a machine.
type Memory struct {
	Available int64 // how many bytes new processes can use without swapping
	Kills     int   // how many processes the kernel has killed for lack of memory since it started
}

// Attachment connects a command to an interactive caller.
type Attachment struct {
	Input          io.Reader // the command's input, which is closed no later than when the command exits
	Output, Errors io.Writer
	Terminal       *model.Window // the size of the terminal; nil means that the command gets pipes instead
	Controls       <-chan Control
	// Bulk passes the input to a container directly, which is several times as fast as through its runtime. The command
	// must use plain reads: one that polls or reopens its input may miss the end.
	Bulk bool
}

// Control is a message to a running command: either a signal, such as INT, or a new terminal size.
type Control struct {
	Signal string
	Window *model.Window
}

// ExitError describes how a failed command exited.
type ExitError struct {
	Code   int    // the exit status, as a shell would report it
	Signal string // the signal that killed the command
}

// ExitCode returns Code, as the method of exec.ExitError does.
func (e ExitError) ExitCode() int { return e.Code }

func (e ExitError) Error() string {
	if e.Signal != "" {
		return fmt.Sprintf("ended by a signal (%s)", e.Signal)
	}
	return fmt.Sprintf("exit status %d", e.Code)
}

// Image says where an image comes from. Either Layout or Name is set.
type Image struct {
	Folder  folder.Folder // the environment's folder
	Records string        // Records is the folder in which the Machine records the images that it has loaded for the revision.
	Layout  string        // the folder of an OCI layout
	Name    string        // the image's name in a registry
	Digest  string        // the digest of Name; if empty, the registry's current image is used
}

// ImageOf returns where the image of a revision comes from, or nil if the revision has no image.
func ImageOf(f folder.Folder, rev model.Revision) *Image {
	switch s := rev.Service; {
	case s.Image == "":
		return nil
	case rev.Pull:
		return &Image{Folder: f, Records: f.Images(rev.ID), Name: s.Image, Digest: rev.ImageDigest}
	default:
		return &Image{Folder: f, Records: f.Images(rev.ID), Layout: filepath.Join(f.Revision(rev.ID), s.Image)}
	}
}
