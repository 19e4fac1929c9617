// This file runs restic with the same privileges as the service that it backs up, so that the keeper itself never opens the service's files.

package machine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/confine"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const (
	// resticGrace is how long restic may take to remove its repository lock after it is told to stop.
	resticGrace = 10 * time.Second
	// firstSpare is the first of a range of temporary user ids. They are used to restore the backup of a
	// service that does not run in a container. A restored file that belongs to anyone but the service's
	// user first gets an owner in this range. The keeper then changes its owner to the service's user.
	firstSpare = firstSubordinate - namespaceSize
	// These are the paths of the cache, the restore target and the exclusions inside restic's sandbox.
	insideCache, insideTarget, insideExclusions = "/cache", "/target", "/exclusions"
	// exclusionsName is the file in restic's folder that lists what a backup leaves out.
	exclusionsName = "exclusions"
)

// ResticVersion implements keeper.Machine.
func (m *Machine) ResticVersion() (restic.Version, error) {
	_, version, err := m.restic.Find()
	return version, err
}

// resticAccess identifies the environment whose files restic reads and writes.
type resticAccess struct {
	Folder   folder.Folder
	Image    *process.Image // together with Folder, determines which user owns the files; it may be nil
	Hostname string         // the host name that restic sees in its sandbox
}

// Repository implements workspace.Machine.
func (m *Machine) Repository(repository restic.Access, f folder.Folder, image *process.Image) (restic.Repository, error) {
	program, version, err := m.restic.Find()
	a := resticAccess{Folder: f, Image: image, Hostname: resticHostname(f, repository.Origin)}
	c := restic.Client{Access: repository, Version: version, Dir: f.Restic()}
	c.Run = func(ctx context.Context, call restic.Call) error { return m.runRestic(ctx, program, a, call) }
	if m.confines(a) && repository.Origin.Fleet != "" {
		c.Hostname = a.Hostname
	}
	return c, err
}

// WAL implements workspace.Machine.
func (m *Machine) WAL(address string, variables map[string]string, environment string) (pglog.Store, error) {
	if !(model.Backup{Repository: address}).TakesLog() {
		return nil, nil
	}
	return pglog.OpenBucket(address, restic.Variables(variables), environment)
}

// RemoveRestored implements workspace.Machine. Under rootless Podman the files may belong to subordinate users.
func (m *Machine) RemoveRestored(ctx context.Context, dir string) error {
	err := os.RemoveAll(dir)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	r, missing := m.containers.runtime()
	if missing != nil || r.AsRootOfContainers() == nil {
		return err
	}
	return r.RemoveTree(ctx, dir)
}

// confines reports whether restic must run in a sandbox, because the keeper has more privileges than the service. Otherwise restic runs as the keeper's user.
func (m *Machine) confines(a resticAccess) bool {
	return m.users != nil || a.Image != nil && os.Geteuid() == 0
}

// resticHostname returns the host name that restic writes into its locks, which identifies one environment of one fleet.
// It is the same on every host, differs in a restored copy of the fleet, and fits into the 64 bytes of a host name.
func resticHostname(f folder.Folder, o restorepoint.Origin) string {
	owner := fmt.Sprint(f.Environment(), " ", o.Fleet, " ", o.Generation)
	return fmt.Sprintf("%.50s-%.6x", strings.ReplaceAll(f.Environment(), "/", "."), sha256.Sum256([]byte(owner)))
}

// resticIDs returns the uid and gid mappings for restic's user namespace, so that restic sees the same file owners as the service. For a service that
// runs without a container, the service's user is mapped to root. Its backups can then be restored on a host where that user has a different uid.
func resticIDs(user account, image bool) (users, groups []confine.Range) {
	c := user.credential
	switch whole := []confine.Range{{Outside: int(user.subordinate), Size: namespaceSize}}; {
	case image, user.subordinate != 0 && user.subordinate == c.Uid:
		// Map the whole id range. Without subordinate ids it starts at 0, because containers then use the host's ids.
		return whole, whole
	case isMapped(firstSpare):
		spare := confine.Range{Inside: 1, Outside: firstSpare, Size: namespaceSize - 1}
		return []confine.Range{{Outside: int(c.Uid), Size: 1}, spare}, []confine.Range{{Outside: int(c.Gid), Size: 1}, spare}
	}
	return []confine.Range{{Outside: int(c.Uid), Size: 1}}, []confine.Range{{Outside: int(c.Gid), Size: 1}}
}

func (m *Machine) runRestic(ctx context.Context, program string, a resticAccess, call restic.Call) error {
	_, leave := m.running.enter("")
	defer leave()
	user, release, err := m.prepare(ctx, process.Command{Folder: a.Folder, Image: a.Image})
	defer release()
	if err != nil {
		return err
	}
	cache := a.Folder.Restic("cache")
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return fmt.Errorf("restic's cache cannot be created: %w", err)
	}
	if call.Target != "" {
		if err := os.MkdirAll(call.Target, 0o700); err != nil {
			return err
		}
	}
	if call.Copies != "" {
		patterns, err := restic.Exclusions(call.Copies, call.SidecarNames)
		if err == nil {
			err = atomicfile.Write(a.Folder.Restic(exclusionsName), patterns, 0o644)
		}
		if err != nil {
			return err
		}
	}
	c := process.Command{
		Dir: filepath.Join(string(a.Folder), call.Root), Folder: a.Folder, Grace: resticGrace,
		Started: func() {}, Service: model.Service{Signal: model.SignalMain}, Spent: call.Spent,
		Attached: &process.Attachment{Input: strings.NewReader(""), Output: call.Output, Errors: call.Errors},
	}
	if m.confines(a) {
		cache = insideCache
		c.Argv, err = confinedRestic(program, a, call, user)
	} else {
		c.Argv, err = m.plainRestic(program, a, call)
	}
	if err != nil {
		return err
	}
	c.Env = resticVariables(call, cache, m.confines(a))
	if err := call.Judge(m.start(ctx, c, account{name: "forgeyard"}, nil)); err != nil || call.Target == "" {
		return err
	}
	if err := m.adoptRestored(call.Target, user, a.Image != nil); err != nil {
		return err
	}
	return staging.SyncFileSystem(call.Target)
}

func resticVariables(call restic.Call, cache string, confined bool) map[string]string {
	variables := podmanVariables()
	maps.Copy(variables, call.Env)
	variables["RESTIC_CACHE_DIR"], variables["TMPDIR"] = cache, cache
	if confined {
		variables["HOME"] = cache
	}
	return variables
}

// podmanVariables returns those of the keeper's variables that rootless Podman needs.
func podmanVariables() map[string]string {
	variables := map[string]string{}
	for _, name := range []string{"HOME", "XDG_RUNTIME_DIR"} {
		if value := os.Getenv(name); value != "" {
			variables[name] = value
		}
	}
	return variables
}

// confinedRestic returns a command line that runs restic in a sandbox, with access only to the folders that the given call needs.
func confinedRestic(program string, a resticAccess, call restic.Call, user account) ([]string, error) {
	spec := confine.Spec{
		Program: program, Args: call.Args, Hostname: a.Hostname, Scratch: a.Folder.Restic("root"),
		Mounts: []confine.Mount{{Source: a.Folder.Restic("cache"), Target: insideCache, Writable: true}},
	}
	spec.Users, spec.Groups = resticIDs(user, a.Image != nil)
	resticUser := owner{uint32(spec.Users[0].Outside), uint32(spec.Groups[0].Outside)}
	for _, path := range call.Read {
		source := filepath.Join(string(a.Folder), call.Root, path)
		spec.Mounts = append(spec.Mounts, confine.Mount{Source: source, Target: "/" + path})
	}
	if call.Copies != "" {
		spec.Cover = call.Copies
		exclusions := confine.Mount{Source: a.Folder.Restic(exclusionsName), Target: insideExclusions}
		spec.Mounts = append(spec.Mounts, exclusions)
		spec.Args = slices.Concat(spec.Args, []string{"--exclude-file", insideExclusions})
	}
	err := os.MkdirAll(spec.Scratch, 0o700)
	if found, _ := ownerOf(a.Folder.Restic("cache")); found != resticUser { // the cache is new, or the environment's user has changed
		err = errors.Join(err, giveData(a.Folder.Restic("cache"), resticUser))
	}
	if call.Target != "" {
		spec.Mounts = append(spec.Mounts, confine.Mount{Source: call.Target, Target: insideTarget, Writable: true})
		spec.Args = slices.Concat(spec.Args, []string{"--target", insideTarget})
		err = errors.Join(err, os.Chown(call.Target, int(resticUser.UID), int(resticUser.GID)))
	}
	return spec.Command(), err
}

// plainRestic returns the restic command line to use when the keeper has the same privileges as its services.
func (m *Machine) plainRestic(program string, a resticAccess, call restic.Call) (argv []string, err error) {
	for _, path := range call.Read {
		info, err := os.Lstat(filepath.Join(string(a.Folder), call.Root, path))
		if err != nil {
			return nil, err
		}
		if !info.IsDir() { // Refuse anything but a folder. For a symlink, restic would store only the link and not the files.
			return nil, fmt.Errorf("%s is not a folder; use a bind mount in place of a link", path)
		}
	}
	prefix, self, err := m.unconfined(a)
	argv = slices.Concat([]string{program}, call.Args)
	if call.Target != "" {
		argv = append(argv, "--target", call.Target)
	}
	if call.Copies != "" {
		args := append(argv[1:], "--exclude-file", a.Folder.Restic(exclusionsName))
		argv = confine.Spec{Program: program, Args: args, Cover: call.Copies}.Command()
		argv[0] = self
	}
	return slices.Concat(prefix, argv), err
}

// unconfined returns the start of a command line that gives a program the rights of a service's containers, and the
// path by which it can name Forgeyard's binary.
func (m *Machine) unconfined(a resticAccess) (prefix []string, self string, err error) {
	if a.Image != nil {
		r, err := m.runtimeFor(*a.Image)
		if err != nil {
			return nil, "", err
		}
		prefix = r.AsRootOfContainers()
	}
	if prefix == nil {
		return nil, confine.OwnBinary, nil
	}
	self, err = os.Executable()
	return prefix, self, err
}

// adoptRestored sets the ownership of restored folders to what the keeper expects. The backup may have been taken
// on a host where the environment had different user and group ids, or under a different container runtime.
func (m *Machine) adoptRestored(dir string, user account, image bool) error {
	names, err := volumes.CheckFetched(dir)
	if err != nil || user.credential == nil {
		return err
	}
	service, data := owner{user.credential.Uid, user.credential.Gid}, filepath.Join(dir, folder.DataName)
	ownIDs := image || user.subordinate == service.UID
	for _, name := range names {
		volume := filepath.Join(dir, folder.VolumesName, name)
		if info, unread := os.Lstat(volume); !ownIDs {
			err = errors.Join(err, giveData(volume, service))
		} else if unread == nil && info.Mode()&fs.ModeSetgid != 0 && info.Mode().Perm()&0o770 == 0o770 {
			// The image's user writes to this volume through its group; see supervisor.ContainedCopy.Group.
			err = errors.Join(err, os.Chown(volume, -1, user.containerGroup()))
		}
	}
	if names != nil { // Make the keeper own the folder that holds the volumes, so that the service cannot replace a volume with a symlink.
		err = errors.Join(err, os.Chown(filepath.Join(dir, folder.VolumesName), os.Geteuid(), -1))
	}
	switch {
	case !exists(data):
	case ownIDs:
		err = errors.Join(err, os.Chown(data, int(service.UID), int(service.GID)))
	default:
		err = errors.Join(err, giveData(data, service))
	}
	return err
}
