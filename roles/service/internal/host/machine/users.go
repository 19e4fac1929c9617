// The user of an environment is the owner of its data folder.

package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// The ids that the keeper hands out. Neither useradd nor systemd uses this range (see systemd's UIDS-GIDS.md).
const firstUser, lastUser, proxyUser = 60706, 61182, 61183

type account struct {
	name       string
	credential *syscall.Credential // nil: the keeper's own
}

// prepareData creates a data folder, and returns who runs the environment's processes.
func (m *Machine) prepareData(data string) (account, error) {
	m.assigning.Lock()
	defer m.assigning.Unlock()
	if err := os.MkdirAll(data, 0o700); err != nil || !m.users {
		return account{name: os.Getenv("USER")}, err
	}
	uid, gid, err := ownerOf(data)
	if err == nil && uid == 0 {
		uid, err = m.assignUser(data)
		gid = uid
	}
	if err != nil {
		return account{}, err
	}
	a := account{name: strconv.Itoa(int(uid)), credential: &syscall.Credential{Uid: uid, Gid: gid}}
	if gid == 0 {
		a.credential.Gid = uid // `chown USER data` leaves the group root
	}
	// An operator may have given the folder to a real account, for its groups or its sudo rules.
	if known, err := user.LookupId(a.name); err == nil {
		a.name = known.Username
		groups, _ := known.GroupIds() // without them the service only has fewer rights
		for _, group := range groups {
			if id, err := strconv.ParseUint(group, 10, 32); err == nil {
				a.credential.Groups = append(a.credential.Groups, uint32(id))
				if group == known.Gid {
					a.credential.Gid = uint32(id)
				}
			}
		}
	}
	return a, nil
}

// assignUser gives a data folder to an id that no account and no other environment has.
func (m *Machine) assignUser(data string) (uint32, error) {
	environments := filepath.Dir(filepath.Dir(filepath.Dir(data)))
	others, err := fs.Glob(os.DirFS(environments), "*/*/"+filepath.Base(data))
	if err != nil {
		return 0, err
	}
	taken := map[uint32]bool{}
	for _, other := range others {
		uid, _, err := ownerOf(filepath.Join(environments, other))
		if err != nil {
			return 0, err
		}
		taken[uid] = true
	}
	for id := firstUser; id <= lastUser; id++ {
		if taken[uint32(id)] || isKnown(strconv.Itoa(id)) {
			continue
		}
		err := filepath.WalkDir(data, func(path string, _ fs.DirEntry, err error) error {
			if path == data || err != nil {
				return err
			}
			return os.Lchown(path, id, id)
		})
		if err != nil {
			return 0, err
		}
		// The folder itself comes last, because its owner says that the work is done.
		return uint32(id), errors.Join(os.Chown(data, id, id), os.Chmod(data, 0o700), atomicfile.SyncDir(data))
	}
	return 0, errors.New("all user ids for environments are taken; delete the data folders of environments that are gone")
}

// giveFolders makes a user the owner of folders below dir. It follows no link out of dir.
func giveFolders(dir string, folders []string, to *syscall.Credential) error {
	if to == nil || len(folders) == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, folder := range folders {
		folder = filepath.Clean(folder)
		info, err := root.Stat(folder)
		if err != nil {
			return err
		}
		if info.Sys().(*syscall.Stat_t).Uid == to.Uid {
			continue
		}
		err = fs.WalkDir(root.FS(), folder, func(path string, _ fs.DirEntry, err error) error {
			if path == folder || err != nil {
				return err
			}
			return root.Lchown(path, int(to.Uid), int(to.Gid))
		})
		if err == nil { // the folder itself comes last, because its owner says that the work is done
			err = root.Chown(folder, int(to.Uid), int(to.Gid))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func isKnown(id string) bool {
	_, noUser := user.LookupId(id)
	_, noGroup := user.LookupGroupId(id)
	return noUser == nil || noGroup == nil
}

func ownerOf(path string) (uid, gid uint32, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, 0, err
	}
	stat := info.Sys().(*syscall.Stat_t)
	return stat.Uid, stat.Gid, nil
}

// isMapped reports whether an id exists in this process's user namespace. In a sandbox, root may be the only one.
func isMapped(id int) bool {
	text, _ := os.ReadFile("/proc/self/uid_map") // without it there are no namespaces
	for line := range strings.Lines(string(text)) {
		var first, outside, count int64
		if _, err := fmt.Sscan(line, &first, &outside, &count); err == nil && first <= int64(id) && int64(id) < first+count {
			return true
		}
	}
	return len(text) == 0
}
