// Package raftrecovery implements the commands for lost or damaged Raft state: `cluster recover quorum`, `cluster
// snapshot` and `node reset`. It also compares the members' states.
//
// A stopped node's data directory is locked during a command. Its files are moved aside, never deleted, and each action is audited.
package raftrecovery

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/audit"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const apiVersion = "forgeyard.dev/v1"

// FilesOf returns the Raft files of a configured node.
func FilesOf(cfg config.Config, self cluster.Identity) raftnode.Files {
	self.Name = cfg.Cluster.NodeID
	return raftnode.Files{Self: self, Dir: filepath.Join(cfg.DataDir, "raft"), IdentityDir: cfg.IdentityDir()}
}

// Stopped is a handle on a node whose daemon is not running. The daemon cannot start until Close is called.
type Stopped struct {
	cfg      config.Config
	identity *pki.Identity
	files    raftnode.Files
	lock     net.Listener
}

// Open locks a node's data directory by binding its administration socket, as a daemon does.
func Open(cfg config.Config) (*Stopped, error) {
	if cfg.Cluster.Mode != config.Distributed {
		return nil, errStandalone.Because("the configuration is for a standalone daemon, which has no Raft state; name the node's file with --config")
	}
	tls := cfg.Cluster.TLS
	identity, err := pki.Load(tls.Cert.Name, tls.Key.Name, tls.CA.Name)
	if err != nil {
		return nil, err
	}
	node, ok := identity.Subject().NodeID()
	if !ok {
		return nil, pki.ErrKind
	}
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return nil, errDirectory.Wrap(err, "")
	}
	info, err := os.Stat(cfg.DataDir)
	if err != nil {
		return nil, errDirectory.Wrap(err, "")
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && int(stat.Uid) != os.Geteuid() {
		return nil, errDirectory.Because("%s belongs to user %d, but this command runs as user %d, "+
			"so the daemon would be unable to open the files that this command writes",
			cfg.DataDir, stat.Uid, os.Geteuid())
	}
	self := cluster.Identity{Cluster: identity.Subject().Cluster, Node: node, Incarnation: cluster.NewIncarnationID()}
	s := &Stopped{cfg: cfg, identity: identity, files: FilesOf(cfg, self)}
	if s.lock, err = server.ListenAdmin(cfg.Admin.Socket); errors.Is(err, server.ErrAdminInUse) {
		return nil, errDirectory.Because("the daemon that uses %s is still running", cfg.DataDir)
	} else if err != nil {
		return nil, errDirectory.Wrap(err, "admin.socket %s could not be opened", cfg.Admin.Socket)
	}
	if err := s.files.CheckUnused(); err != nil {
		return nil, errors.Join(errDirectory.Wrap(err, ""), s.Close())
	}
	return s, nil
}

// Close releases the lock on the node's data directory, so that its daemon can start again.
func (s *Stopped) Close() error { return s.lock.Close() }

// Export returns the coordination state from the node's Raft store.
func (s *Stopped) Export(ctx context.Context) (model.SnapshotExport, error) {
	state, _, err := s.files.Read()
	if err != nil {
		return model.SnapshotExport{}, err
	}
	e, err := export(state)
	if err != nil {
		return e, err
	}
	return e, s.audit(ctx, actionExport, "accepted", "sha256 "+e.SHA256)
}

// audit writes to the node's local audit file, which its daemon moves to PostgreSQL.
func (s *Stopped) audit(ctx context.Context, action, outcome, detail string) error {
	who := "uid " + strconv.Itoa(os.Getuid())
	if u, err := user.Current(); err == nil {
		who = u.Username
	}
	log := audit.New(audit.Config{Dir: s.cfg.DataDir, Now: time.Now, Signer: func() (fsm.NodeID, fsm.Epoch) { return s.files.Self.Node, 0 }})
	return log.Record(ctx, cluster.AuditRecord{Actor: "offline:" + who, Action: action, Target: s.files.Self.Name, Outcome: outcome, Detail: detail})
}

// refuse writes an audit record that the action was refused, and returns the error why.
func (s *Stopped) refuse(ctx context.Context, action string, why error) error {
	return errors.Join(why, s.audit(ctx, action, "refused", why.Error()))
}

// existing returns the paths of the node's Raft files and of the named files in its data directory, omitting any that do not exist.
func (s *Stopped) existing(names ...string) []string {
	paths := s.files.Paths()
	for _, name := range names {
		paths = append(paths, filepath.Join(s.cfg.DataDir, name))
	}
	found := []string{}
	for _, p := range paths {
		if _, err := os.Lstat(p); !errors.Is(err, fs.ErrNotExist) {
			found = append(found, p)
		}
	}
	return found
}

// newAside makes a directory for files that are set aside.
func (s *Stopped) newAside() (string, error) {
	return os.MkdirTemp(s.cfg.DataDir, "set-aside-"+time.Now().UTC().Format("20060102T150405Z")+"-")
}

// setAside moves files from the data directory into the given directory, and keeps their relative paths. For a
// subdirectory it moves only the contents, because the subdirectory may be a mount point or a symlink to another disk.
func (s *Stopped) setAside(aside string, paths []string) error {
	for _, path := range paths {
		rel, err := filepath.Rel(s.cfg.DataDir, path)
		if err != nil {
			return err
		}
		target, moving := filepath.Join(aside, filepath.Dir(rel)), []string{path}
		if entries, err := os.ReadDir(path); err == nil {
			target, moving = filepath.Join(aside, rel), nil
			for _, e := range entries {
				if !strings.HasPrefix(e.Name(), "set-aside-") && e.Name() != "lost+found" {
					moving = append(moving, filepath.Join(path, e.Name()))
				}
			}
		}
		for _, file := range moving {
			err := moveInto(target, file)
			if errors.Is(err, syscall.EXDEV) {
				err = moveInto(filepath.Join(filepath.Dir(file), filepath.Base(aside)), file)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func moveInto(dir, file string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Rename(file, filepath.Join(dir, filepath.Base(file))); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(dir), atomicfile.SyncDir(filepath.Dir(dir)), atomicfile.SyncDir(filepath.Dir(file)))
}

// WriteFile creates a file durably. It never replaces one.
func WriteFile(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}
