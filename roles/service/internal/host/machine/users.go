// This file assigns a Unix user to each environment. The keeper records the user in a file next to the
// data folder. It cannot rely on that folder's owner, because a container can change it.

package machine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// These are the user ids that the keeper assigns. Neither useradd nor systemd uses these ranges (see systemd's UIDS-GIDS.md).
const (
	firstUser, lastUser, proxyUser = 60706, 61182, 61183
	// Each user namespace has namespaceSize ids, and the first one begins at firstSubordinate.
	firstSubordinate, namespaceSize = 0x70000000, 1 << 16
	// fewUsers is the number of remaining free user ids at which the keeper starts to warn.
	fewUsers = 25
)

// owner is a user and a group.
type owner struct {
	UID uint32 `json:"uid"`
	GID uint32 `json:"gid"`
}

// userRecord is the content of user.json. Its format is persisted on hosts, so it must stay compatible.
type userRecord struct {
	owner
	// Subordinate is the id offset of the containers' user namespace: user id n in a container is
	// Subordinate+n on the host. It is 0 until a container first gets a user namespace. If the environment's
	// first command runs in a container, root in the namespace maps to the environment's Unix user.
	Subordinate uint32 `json:"subordinate,omitempty"`
	// HostIDs is true if the environment's containers run without a user namespace. That is necessary if
	// existing files may be owned by the host's unmapped user ids.
	HostIDs bool `json:"host_ids,omitempty"`
	// Exposed is set if a container without a user namespace has had access to the data folder. The
	// container may have changed the folder's owner, so the ownership cannot be trusted.
	Exposed bool `json:"exposed,omitempty"`
	// Mappable is true if the container runtime was able to give the most recent container a user namespace.
	Mappable bool `json:"mappable,omitempty"`
	// Changing describes a change of the environment's user that is in progress. It is cleared once ChangeUser has changed the owner of every file.
	Changing *userChange `json:"changing,omitempty"`
}

func (r userRecord) isSubordinate(id uint32) bool {
	return r.Subordinate != 0 && id >= r.Subordinate && id-r.Subordinate < namespaceSize
}

// follow returns r updated to "found", the current owner of the data folder. An operator can therefore change the
// environment's user by running chown on that folder. The new owner is ignored if a container could have set it.
func (r userRecord) follow(found owner) userRecord {
	if r.UID == 0 && found.UID >= firstSubordinate && !isKnown(strconv.Itoa(int(found.UID))) { // the data was copied from another host without user.json
		r.Subordinate = found.UID - found.UID%namespaceSize
		r.owner = owner{r.Subordinate, r.Subordinate}
	}
	if !r.Exposed && found.UID != 0 && !r.isSubordinate(found.UID) && !r.isSubordinate(found.GID) {
		r.owner = found
	}
	return r
}

// account is the user that runs an environment's commands.
type account struct {
	name       string
	credential *syscall.Credential // nil means the keeper's own user
	// subordinate is the start of the range of host user ids for the containers' user namespace. It is 0 if they get no user namespace.
	subordinate uint32
}

// group returns the group that may use the environment's folders.
func (a account) group() int {
	if a.credential == nil {
		return os.Getegid()
	}
	return int(a.credential.Gid)
}

// containerGroup returns the group through which every user of a container reaches the environment's folders.
func (a account) containerGroup() int { return cmp.Or(int(a.subordinate), a.group()) }

// isAssigned reports whether a user id is one that the keeper hands out to processes.
func isAssigned(id uint32) bool { return id >= firstUser && id <= lastUser }

// isolation says whether a command runs as a plain process or in a container. That determines which user ids can own the command's files.
type isolation int

const (
	plainProcess  isolation = iota
	ownNamespace            // a container that can run in its own user namespace
	hostNamespace           // a container that shares the host's user namespace
)

// users assigns and records the users of a keeper's environments. It is safe for concurrent use.
type users struct {
	dir string // the folder that holds the environments' folders, as PROJECT/NAME
	mu  sync.Mutex

	separating eventloop.Locks // one lock per environment folder, held while users.separate runs
}

func readUser(f folder.Folder) (r userRecord, err error) {
	text, err := os.ReadFile(f.User())
	if err == nil && (json.Unmarshal(text, &r) != nil || r.UID == 0) {
		err = fmt.Errorf("%s is damaged; restore it from a backup", f.User())
	}
	return r, err
}

func writeUser(f folder.Folder, r userRecord) error {
	text, _ := json.Marshal(r) // Marshal cannot fail for numbers and booleans.
	return atomicfile.Write(f.User(), text, 0o600)
}

func (u *users) folders() (folders []folder.Folder) {
	names, _ := fs.Glob(os.DirFS(u.dir), "*/*") // Glob cannot fail, because the pattern is well-formed.
	for _, name := range names {
		folders = append(folders, folder.Folder(filepath.Join(u.dir, name)))
	}
	return folders
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func isEmpty(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

// recordExisting writes the missing user records of environments that were set up by a keeper older
// than 0.5.0. It takes the owner of each environment's data folder as its Unix user.
func (u *users) recordExisting() (err error) {
	for _, f := range u.folders() {
		found, absent := ownerOf(f.Data())
		// If a subordinate user id owns the data, it must have been copied from elsewhere. A keeper before
		// 0.5.0 cannot have created it, because those did not use user namespaces.
		copied := userRecord{}.follow(found).Subordinate != 0
		if absent == nil && found.UID != 0 && !copied && !exists(f.User()) && (exists(f.Revisions()) || !isEmpty(f.Data())) {
			err = errors.Join(err, writeUser(f, userRecord{owner: found, HostIDs: true, Exposed: exists(f.Images())}))
		}
	}
	return err
}

// inUse returns the user ids that are assigned to environments. It also deletes the user record of any
// environment that no longer has data or state on this host.
func (u *users) inUse() (ids map[uint32]bool, err error) {
	ids = map[uint32]bool{}
	for _, f := range u.folders() {
		r, unread := readUser(f)
		switch {
		case unread == nil && !slices.ContainsFunc([]string{f.Data(), f.Volumes(), f.State()}, exists):
			err = errors.Join(err, os.Remove(f.User()))
			_ = os.Remove(string(f)) // The error is ignored, because the folder should stay if an operator has put something there.
		case unread == nil:
			ids[r.UID], ids[r.Subordinate] = true, true
		default:
			if found, absent := ownerOf(f.Data()); absent == nil {
				ids[found.UID], ids[userRecord{}.follow(found).Subordinate] = true, true
			}
		}
	}
	return ids, err
}

func (u *users) freeUser() (owner, error) {
	taken, err := u.inUse()
	for id := uint32(firstUser); id <= lastUser && err == nil; id++ {
		if !taken[id] && !isKnown(strconv.Itoa(int(id))) {
			return owner{id, id}, nil
		}
	}
	return owner{}, errors.Join(err, errors.New("all user ids for environments are taken; delete the data and volumes of environments that are gone"))
}

func (u *users) freeNamespace() (first uint32, err error) {
	taken, err := u.inUse()
	for first = firstSubordinate; taken[first]; first += namespaceSize {
	}
	return first, err
}

// shortage returns a warning if few user ids are left.
func (u *users) shortage() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	taken, _ := u.inUse() // The error is ignored here, because the next assignment of a user id reports it.
	free := 0
	for id := uint32(firstUser); id <= lastUser; id++ {
		if !taken[id] {
			free++
		}
	}
	if free > fewUsers {
		return ""
	}
	return fmt.Sprintf("%s: %d are left; below %s, delete the data and volumes of environments that are gone", wire.FewUsers, free, u.dir)
}

// prepare creates the data folder, and returns the account that runs a command.
func (u *users) prepare(f folder.Folder, how isolation) (account, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	fresh := !exists(f.Data())
	if err := os.MkdirAll(f.Data(), 0o700); err != nil {
		return account{}, err
	}
	found, err := ownerOf(f.Data())
	stored, unread := readUser(f)
	if err != nil || unread != nil && !errors.Is(unread, fs.ErrNotExist) {
		return account{}, errors.Join(err, unread)
	}
	r := stored.follow(found)
	switch {
	case stored.Changing != nil:
		err = errors.New("a change of the environment's user was interrupted; repeat forgeyard host user on this host")
	case r.UID == 0 && how == ownNamespace:
		r.Subordinate, err = u.freeNamespace()
		r.owner = owner{r.Subordinate, r.Subordinate}
	case r.UID == 0:
		r.owner, err = u.freeUser()
	}
	switch {
	case err != nil, how == plainProcess:
	case how == hostNamespace && r.Subordinate != 0:
		err = errors.New("the environment's files are owned by the ids of a user namespace, which needs Podman running as root; " +
			"start the keeper with --container-runtime podman")
	case how == hostNamespace || r.HostIDs:
		r.HostIDs, r.Exposed, r.Mappable = true, true, how == ownNamespace
	case r.Subordinate == 0:
		r.Subordinate, err = u.freeNamespace()
	}
	if err == nil && r != stored {
		err = writeUser(f, r)
	}
	if err != nil {
		return account{}, err
	}
	a := r.account()
	if found.UID == 0 && (fresh || !stored.Exposed) { // the folder is new, or an operator has filled it as root
		err = giveData(f.Data(), r.owner)
	} else if found.UID != r.UID && how == plainProcess { // a container has changed the folder's owner
		err = os.Chown(f.Data(), int(r.UID), -1)
	}
	return a, err
}

func (r userRecord) account() account {
	a := account{name: strconv.Itoa(int(r.UID)), credential: &syscall.Credential{Uid: r.UID, Gid: r.GID}, subordinate: r.Subordinate}
	if r.GID == 0 {
		a.credential.Gid = r.UID // Use the user's id as the group, because `chown USER data` leaves the folder's group as root.
	}
	// A real account also gets its supplementary groups.
	if known, err := user.LookupId(a.name); err == nil {
		a.name = known.Username
		groups, _ := known.GroupIds() // The error is ignored, because missing groups can only reduce the service's privileges.
		for _, group := range groups {
			if id, err := strconv.ParseUint(group, 10, 32); err == nil {
				a.credential.Groups = append(a.credential.Groups, uint32(id))
				if group == known.Gid {
					a.credential.Gid = uint32(id)
				}
			}
		}
	}
	return a
}

func isKnown(id string) bool {
	_, noUser := user.LookupId(id)
	_, noGroup := user.LookupGroupId(id)
	return noUser == nil || noGroup == nil
}

// isMapped reports whether an id exists in this process's user namespace. In a sandbox, root may be the only one.
func isMapped(id int64) bool {
	text, _ := os.ReadFile("/proc/self/uid_map") // if the file is missing, the kernel has no user namespaces
	for line := range strings.Lines(string(text)) {
		var first, outside, count int64
		if _, err := fmt.Sscan(line, &first, &outside, &count); err == nil && first <= id && id < first+count {
			return true
		}
	}
	return len(text) == 0
}
