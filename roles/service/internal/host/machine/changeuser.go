// This file changes the Unix user of a stopped environment, either to an existing account on the host or to a user namespace for its containers.

package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
)

// userChange describes a change in the ownership of an environment's files. Applying it is idempotent, so an interrupted change can be resumed.
type userChange struct {
	From      owner `json:"from"`
	Namespace bool  `json:"namespace,omitempty"` // Namespace is true if the files' owners change from the host's user ids to the ids of a user namespace.
	// Separates is set if the user ids are being changed because they overlap with another environment's.
	// If such a change is interrupted, the keeper resumes it automatically.
	Separates bool `json:"separates,omitempty"`
	// FromSubordinate is the first host uid of the files' old user namespace. It is 0 if the files stay in the same namespace.
	FromSubordinate uint32 `json:"from_subordinate,omitempty"`
}

// convert maps a file's current owner to the owner that it must have after the pending change of Unix user (r.Changing).
func (r userRecord) convert(file owner) owner {
	id := func(old, from, to uint32) uint32 {
		switch {
		case old == from && from != to:
			return to
		case userRecord{Subordinate: r.Changing.FromSubordinate}.isSubordinate(old):
			return r.Subordinate + old - r.Changing.FromSubordinate
		case old < namespaceSize && r.Changing.Namespace:
			return r.Subordinate + old
		}
		return old
	}
	return owner{id(file.UID, r.Changing.From.UID, r.UID), id(file.GID, r.Changing.From.GID, r.GID)}
}

// ErrRunning means that an environment is in use: it has a running process, or its Unix user is being changed.
var ErrRunning = errors.New("the environment is in use")

// lockFolder takes a shared lock for a command, or an exclusive one for ChangeUser.
func lockFolder(f folder.Folder, how int) (unlock func(), err error) {
	dir, err := os.Open(string(f))
	if err != nil {
		return nil, err
	}
	if syscall.Flock(int(dir.Fd()), how|syscall.LOCK_NB) != nil {
		return nil, errors.Join(ErrRunning, dir.Close())
	}
	return func() { _ = dir.Close() }, nil
}

// UserInfo describes the user of an environment.
type UserInfo struct {
	Name      string
	Namespace bool // whether Podman runs this user's containers in a user namespace
}

// ChangeUser changes the Unix user that runs an environment, after finishing any interrupted change. `dir` is the
// keeper's folder. If `namespace` is true, the environment gets a user namespace. Otherwise it gets the account
// `name`, or keeps its user if `name` is "". The environment must be stopped, unless there is nothing to change.
func ChangeUser(dir, environment, name string, namespace bool) (UserInfo, error) {
	u := &users{dir: environmentsDir(dir)}
	f := folder.Folder(filepath.Join(u.dir, environment))
	r, err := readUser(f)
	if err == nil && (name != "" || namespace || r.Changing != nil) {
		r, err = u.change(f, name, namespace)
	}
	if err != nil {
		return UserInfo{}, err
	}
	return UserInfo{Name: r.account().name, Namespace: !r.HostIDs}, nil
}

func (u *users) change(f folder.Folder, name string, namespace bool) (r userRecord, err error) {
	unlock, err := lockFolder(f, syscall.LOCK_EX)
	if err != nil {
		return r, err
	}
	defer unlock()
	if r, err = readUser(f); err == nil && r.Changing != nil {
		r, err = finishChange(f, r)
	}
	if err == nil {
		err = r.refusal(name != "", namespace)
	}
	r.Changing = &userChange{From: r.owner, Namespace: namespace}
	switch {
	case err != nil:
	case namespace:
		r.HostIDs, r.Exposed = false, false
		if r.Subordinate == 0 {
			r.Subordinate, err = u.freeNamespace()
		}
		if isAssigned(r.UID) {
			r.owner = owner{r.Subordinate, r.Subordinate}
		}
	case name != "":
		r.owner, err = lookUp(name)
	}
	if err == nil {
		err = writeUser(f, r)
	}
	if err != nil {
		return r, err
	}
	return finishChange(f, r)
}

// ErrHarmful means that an environment's Unix user was not changed, because the environment would have lost access to its own files.
var ErrHarmful = errors.New("nothing was changed")

func (r userRecord) refusal(account, namespace bool) error {
	switch {
	case namespace && r.Subordinate == 0 && !r.Mappable:
		return fmt.Errorf("%w: a user namespace needs Podman running as root, and this keeper has not started the environment that way", ErrHarmful)
	case account && r.isSubordinate(r.UID):
		return fmt.Errorf("%w: the environment's containers run in a user namespace, so they cannot use an account of the host", ErrHarmful)
	}
	return nil
}

func lookUp(name string) (owner, error) {
	known, err := user.Lookup(name)
	if err != nil {
		return owner{}, fmt.Errorf("this host has no user account named %s", name)
	}
	uid, _ := strconv.ParseUint(known.Uid, 10, 32) // user and group ids are always numeric on Linux
	gid, _ := strconv.ParseUint(known.Gid, 10, 32)
	if uid == 0 {
		return owner{}, errors.New("a service cannot run as root")
	}
	return owner{uint32(uid), uint32(gid)}, nil
}

func finishChange(f folder.Folder, r userRecord) (userRecord, error) {
	trees := []string{f.Data()}
	volumes, _ := os.ReadDir(f.Volumes()) // A missing folder counts as empty.
	for _, v := range volumes {
		trees = append(trees, f.Volumes(v.Name()))
	}
	for _, tree := range trees {
		root, err := os.OpenRoot(tree)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return r, err
		}
		if err := errors.Join(changeOwners(root, r.convert), root.Close()); err != nil {
			return r, err
		}
	}
	// Reset the data folder's owner if a container has changed it to an id outside the user namespace.
	// Otherwise that id would be taken for the environment's user.
	if found, err := ownerOf(f.Data()); err == nil && !r.isSubordinate(found.UID) {
		if err := os.Chown(f.Data(), int(r.UID), int(r.GID)); err != nil {
			return r, err
		}
	}
	syscall.Sync() // flush the changed owners to disk before the record marks the change as complete
	r.Changing = nil
	return r, writeUser(f, r)
}
