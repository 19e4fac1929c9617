// This file writes the files that make up a fleet backup, and the manifest that describes them.

package fleetbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/units"
)

// These are the names of the files and folders in a snapshot. The package's comment explains them.
const (
	stateDir     = "state"
	storeDir     = "store"
	manifestFile = "manifest.json"
	dumpFile     = "database.dump"
	raftFile     = "raft.snapshot"
	folderFile   = "folder.age"
	keysFile     = "secret.keys"
	binaryFile   = "forgeyard"
)

const manifestFormat = 1

// reserve is the disk space that a backup leaves free, because Raft's log is on the same disk.
const reserve = 256 << 20

type manifest struct {
	Format   int                 `json:"format"`
	Time     time.Time           `json:"time"` // when the dump began
	Platform string              `json:"platform"`
	Dumper   int                 `json:"pg_dump"` // Dumper is the major version of pg_dump.
	Token    string              `json:"token"`   // Token identifies the backup attempt. The same value is in the table forge.fleet_backup inside the dump.
	Files    map[string]fileInfo `json:"files"`
	// Store is the size of the artifact store, measured after the dump. It is nil unless the store is a directory.
	Store *storeSize `json:"store,omitempty"`

	// Loss describes any data loss that was suspected when the backup was taken. It is stored in the
	// backup, because the original fleet is gone by the time of a restore.
	Loss       string `json:"loss,omitempty"`
	BeforeLoss string `json:"before_loss,omitempty"` // the id of the last snapshot without suspected data loss
}

type fileInfo struct {
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

type storeSize struct {
	Blobs int64 `json:"blobs"`
	Bytes int64 `json:"bytes"`
}

// bytes returns a lower bound of the snapshot's size.
func (m manifest) bytes() (n int64) {
	for _, f := range m.Files {
		n += f.Size
	}
	return n + cmp.Or(m.Store, &storeSize{}).Bytes
}

func (m manifest) write(dir string) error {
	_, err := writeFile(filepath.Join(dir, manifestFile), func(w io.Writer) error { return json.NewEncoder(w).Encode(m) })
	return err
}

// gather prepares the contents of a fleet backup, and returns the paths that restic must copy. It writes all files in the folder "state" except
// the manifest. It dumps the database first, so that the blobs, keys and epochs that the dump refers to are all included in the later copies.
func (a *attempt) gather(ctx context.Context) (m manifest, paths []string, err error) {
	tools, err := a.tools.find(a.row.Server, a.row.Server)
	if err != nil {
		return m, nil, err
	}
	dsn, err := a.cfg.Owner.Read()
	if err != nil {
		return m, nil, err
	}
	exclusions, err := a.foreignObjects(ctx)
	if err != nil {
		return m, nil, err
	}
	dir := filepath.Join(a.workDir(), stateDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return m, nil, err
	}
	m = manifest{
		Format: manifestFormat, Time: a.row.Now.UTC(), Platform: runtime.GOOS + "/" + runtime.GOARCH, Dumper: tools.major, Token: a.row.Token,
		Files: map[string]fileInfo{},
	}
	m.Files[dumpFile], err = writeFile(filepath.Join(dir, dumpFile), func(w io.Writer) error { return tools.dump(ctx, dsn, m.Token, exclusions, w) })
	if err != nil {
		return m, nil, err
	}
	if m.Files[binaryFile], err = a.copyBinary(filepath.Join(dir, binaryFile)); err != nil {
		return m, nil, err
	}
	export, err := a.exportState(ctx)
	if err != nil {
		return m, nil, err
	}
	folder, err := a.table.folder(ctx)
	if err != nil {
		return m, nil, err
	}
	keys, err := a.secretKeys(ctx)
	if err != nil {
		return m, nil, err
	}
	for name, content := range map[string][]byte{raftFile: export.Content, folderFile: folder, keysFile: keys} {
		if m.Files[name], err = writeFile(filepath.Join(dir, name), copyFrom(bytes.NewReader(content))); err != nil {
			return m, nil, err
		}
	}
	if a.cfg.StoreDir != "" {
		if m.Store, paths, err = a.linkStore(ctx); err != nil {
			return m, nil, err
		}
	}
	return m, append(paths, stateDir), nil
}

// copyBinary copies the running Forgeyard binary to path, even if an upgrade has replaced the original file.
// If this process has already made the copy, it is left untouched, so that restic need not read it again.
func (s *service) copyBinary(path string) (fileInfo, error) {
	if have, err := os.Stat(path); err == nil && have.Size() > 0 && have.Size() == s.binary.Size {
		return s.binary, nil
	}
	program, err := os.Open("/proc/self/exe")
	if err != nil {
		return fileInfo{}, err
	}
	defer program.Close()
	s.binary, err = writeFile(path, copyFrom(program))
	return s.binary, err
}

// secretKeys returns this daemon's encryption keys, which can decrypt every secret in the database dump. That
// holds even during a key rotation: all daemons get the new key before it is used, and old keys are kept.
func (s *service) secretKeys(ctx context.Context) (keys []byte, err error) {
	usage, err := s.vault.Usage(ctx)
	if err != nil {
		return nil, err
	}
	if missing := usage.Missing(); missing != "" {
		return nil, fmt.Errorf("stored secrets need keys that this daemon lacks (%s); see: forgeyard secret keys", missing)
	}
	for _, ref := range s.cfg.Keys {
		text, err := ref.Read()
		if err != nil {
			return nil, err
		}
		keys = append(append(keys, userinput.Text(text)...), '\n')
	}
	return keys, nil
}

// linkStore creates a symlink to the artifact store, so that it has the same path in every backup. It
// returns the paths to back up, which exclude temporary files.
func (s *service) linkStore(ctx context.Context) (size *storeSize, paths []string, err error) {
	link := filepath.Join(s.workDir(), storeDir)
	if err := os.RemoveAll(link); err != nil {
		return nil, nil, err
	}
	if err := os.Symlink(s.cfg.StoreDir, link); err != nil {
		return nil, nil, err
	}
	if _, err := os.Stat(filepath.Join(link, "cluster")); err != nil {
		return nil, nil, fmt.Errorf("the artifact store %s lacks the marker file that identifies it; is it mounted?", s.cfg.StoreDir)
	}
	for _, name := range []string{"cluster", "site", "blobs", "kept", "trash"} {
		if _, err := os.Stat(filepath.Join(link, name)); !errors.Is(err, fs.ErrNotExist) {
			paths = append(paths, filepath.Join(storeDir, name))
		}
	}
	size, err = walkBlobs(ctx, link, func(string) error { return nil })
	return size, paths, err
}

// walkBlobs counts the blobs of a store, and passes the path of each to visit.
func walkBlobs(ctx context.Context, store string, visit func(path string) error) (size *storeSize, err error) {
	size = new(storeSize)
	for _, area := range []string{"blobs", "kept"} {
		err = errors.Join(err, filepath.WalkDir(filepath.Join(store, area, "sha256"), func(path string, entry fs.DirEntry, err error) error {
			var info fs.FileInfo
			if err == nil {
				info, err = entry.Info()
			}
			if err == nil && info.Mode().IsRegular() && len(entry.Name()) == 2*sha256.Size-2 { // The digest's first two digits are the folder's name.
				size.Blobs, size.Bytes, err = size.Blobs+1, size.Bytes+info.Size(), visit(path)
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			return errors.Join(err, ctx.Err())
		}))
	}
	return size, err
}

func copyFrom(r io.Reader) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	}
}

// writeFile creates a file with mode 0600, and calls fill to write its content. It returns the content's size and SHA-256.
func writeFile(path string, fill func(io.Writer) error) (fileInfo, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fileInfo{}, err
	}
	hash, w := sha256.New(), &sparingWriter{file: f}
	err = fill(io.MultiWriter(w, hash))
	if w.err != nil {
		err = w.err
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return fileInfo{}, err
	}
	return fileInfo{Size: w.size, SHA256: hex.EncodeToString(hash.Sum(nil))}, nil
}

// sparingWriter is a writer that returns an error before the disk becomes full.
type sparingWriter struct {
	file          *os.File
	size, allowed int64
	err           error // err is why a write failed. The program that feeds this writer would report only a broken pipe.
}

func (w *sparingWriter) Write(p []byte) (n int, _ error) {
	if w.size >= w.allowed {
		w.allowed, w.err = w.size+reserve/8, needSpace(filepath.Dir(w.file.Name()), reserve)
	}
	if w.err == nil {
		n, w.err = w.file.Write(p)
		w.size += int64(n)
	}
	return n, w.err
}

func needSpace(dir string, need int64) error {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		return err
	}
	if free := disk.Bavail * uint64(disk.Bsize); disk.Blocks > 0 && free < uint64(need) {
		return fmt.Errorf("the disk of %s has only %s free, and needs at least %s", dir, units.Bytes(int64(free)), units.Bytes(need))
	}
	return nil
}
