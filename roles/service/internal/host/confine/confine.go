// Package confine runs a program of the host as the root of a user namespace, in a file system that has only the folders that it is given. The keeper runs
// restic this way, so that restic sees the owners of files as a container does, and so that a symlink in a volume cannot reach the host's files.
//
// This file defines Spec, which the keeper passes to a copy of its own binary.
package confine

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

// Spec describes how to run a program in confinement. The program inherits the caller's environment variables and standard streams.
type Spec struct {
	Program  string   `json:"program"` // the path of the program on the host
	Args     []string `json:"args"`
	Hostname string   `json:"hostname"`
	// Scratch is an empty folder, over which the new root is mounted. Without it, the program keeps the caller's rights
	// and files, and only Cover applies, relative to the working directory.
	Scratch string  `json:"scratch"`
	Mounts  []Mount `json:"mounts"`
	// Cover is a folder whose files the program sees in place of those with the same path below its root. It may be "".
	Cover  string `json:"cover,omitempty"`
	Nested bool   `json:"nested,omitempty"` // set by the helper, when it starts itself again in a user namespace
	// Users and Groups are the id mappings of the user namespace. Each begins with the range that contains the id 0.
	Users  []Range `json:"users"`
	Groups []Range `json:"groups"`
}

// OwnBinary is the Program with which the helper runs Forgeyard's own binary, even if that file has been replaced.
const OwnBinary = "/proc/self/exe"

// Mount makes a folder of the host visible.
type Mount struct {
	Source   string `json:"source"`
	Target   string `json:"target"`
	Writable bool   `json:"writable,omitempty"`
}

// Range maps a range of Size user or group ids. It starts at Inside in the user namespace, and at Outside on the host.
type Range struct {
	Inside  int `json:"inside"`
	Outside int `json:"outside"`
	Size    int `json:"size"`
}

// Command returns the command line of a helper process that runs the program confined as s describes.
// The helper must be started as root if s has a Scratch. It exits with the program's status.
func (s Spec) Command() []string {
	text, _ := json.Marshal(s) // Marshal cannot fail for strings and numbers
	return []string{OwnBinary, childmode.ConfineArgument, string(text)}
}

// init runs the confined program if this process was started for that. It must happen in init, which Go runs on the main thread, because run changes that
// thread's namespaces.
func init() { childmode.Confine.Enter(runConfined) }

func runConfined() int {
	var s Spec
	status, err := 1, json.Unmarshal([]byte(os.Args[2]), &s)
	if err == nil {
		status, err = s.run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "Fatal: the program cannot be confined:", err)
	}
	return status
}
