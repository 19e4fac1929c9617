// This file packs the fleet's folder as an encrypted archive, which the daemons put into each backup.

package setup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"filippo.io/age"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
)

// Backup manages the files needed to back up and restore a fleet folder: the folder's archive, the
// recovery file, and the record of a restore's progress.
type Backup struct{ fleet Fleet }

// Backup returns the manager of the folder's backup files.
func (f Fleet) Backup() Backup { return Backup{fleet: f} }

// historyName is the file that lists the digests of all archives made of this fleet folder. A copy of the folder inherits the list.
const historyName = "backup.sums"

// maxArchive limits the archive's size, so that it fits into one request to a daemon.
const maxArchive = 10 << 20

// archived reports whether a path in the fleet's folder belongs in the archive. Filtering is needed
// because the folder of a former standalone daemon also contains that daemon's data.
func archived(name string, info fs.FileInfo) bool {
	if path.Dir(name) == "." && info.IsDir() {
		return slices.Contains([]string{"admin", "files", "hosts", "pki", "postgres", "token"}, name)
	}
	if path.Dir(name) == "." && info.Size() > 1<<20 { // Skip large stray files, such as a binary.
		return false
	}
	omitted := []string{"env", recoveryName, historyName, progressName, rebootName, "hosts/*/forgeyard", "hosts/*/daemon/" + firststart.File}
	return !slices.ContainsFunc(omitted, func(pattern string) bool { found, _ := path.Match(pattern, name); return found })
}

// archivedFiles lists the files to archive. It follows symlinks, because the folder pki or a file of secrets may be kept on another disk.
func archivedFiles(folder fs.FS, dir string) (names []string, err error) {
	entries, err := fs.ReadDir(folder, dir)
	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		switch info, err := fs.Stat(folder, name); {
		case errors.Is(err, fs.ErrNotExist): // Skip dangling links, such as an editor's lock. Open has already read the required files.
		case err != nil:
			return nil, err
		case !archived(name, info):
		case info.IsDir():
			below, err := archivedFiles(folder, name)
			if err != nil {
				return nil, err
			}
			names = append(names, below...)
		case info.Mode().IsRegular():
			names = append(names, name)
		}
	}
	return names, err
}

// Archive packs the folder as a .tar.gz, and encrypts it with age.
func (b Backup) Archive(r Recovery) (a model.FolderArchive, err error) {
	key, wrongKey := age.ParseX25519Identity(r.Key)
	names, err := archivedFiles(os.DirFS(b.fleet.Dir), ".")
	if err := errors.Join(wrongKey, err); err != nil {
		return a, errFolder.Wrap(err, "")
	}
	var content bytes.Buffer
	encrypted, err := age.Encrypt(&content, key.Recipient())
	if err != nil {
		return a, err
	}
	compressed, digest := gzip.NewWriter(encrypted), sha256.New()
	files := tar.NewWriter(io.MultiWriter(compressed, digest))
	add := func(name string) error {
		text, err := os.ReadFile(filepath.Join(b.fleet.Dir, name))
		if err != nil {
			return err
		}
		if err := files.WriteHeader(&tar.Header{Name: name, Mode: modeOf(name), Size: int64(len(text))}); err != nil {
			return err
		}
		_, err = files.Write(text)
		return err
	}
	for _, name := range names {
		if err := add(name); err != nil {
			return a, errFolder.Wrap(err, "")
		}
	}
	a.Key, a.Digest = r.keyID(), fmt.Sprintf("%.8x", digest.Sum(nil))
	history := readDigests(filepath.Join(b.fleet.Dir, historyName))
	history[a.Digest] = a.Digest
	if err := history.write(filepath.Join(b.fleet.Dir, historyName)); err != nil {
		return a, errFolder.Wrap(err, "")
	}
	if err := errors.Join(add(historyName), files.Close(), compressed.Close(), encrypted.Close()); err != nil {
		return a, errFolder.Wrap(err, "")
	}
	if a.Content = content.Bytes(); len(a.Content) > maxArchive {
		return a, errFolder.Because("the archive of %s has %d MiB; the limit is %d", b.fleet.Dir, len(a.Content)>>20, maxArchive>>20).
			Hinted("move large files out")
	}
	return a, nil
}

func modeOf(name string) int64 {
	if path.Ext(name) == ".sh" {
		return 0o700
	}
	return 0o600
}

// Descends reports whether the local fleet folder has, or once had, the given digest. If it never did, the local folder may be an outdated copy.
func (b Backup) Descends(digest string) bool {
	return readDigests(filepath.Join(b.fleet.Dir, historyName))[digest] != ""
}

// unpack writes an archive's files and the recovery file into dir.
func (r Recovery) unpack(archive []byte, dir string) error {
	err := r.walk(archive, func(name string, text []byte) error {
		return replace(filepath.Join(dir, name), text, fs.FileMode(modeOf(name)))
	})
	if err != nil {
		return err
	}
	return r.Write(filepath.Join(dir, recoveryName))
}

// maxUnpacked is the maximum size of all files in the archive of a fleet's folder, in bytes.
const maxUnpacked = 1 << 30

// walk decrypts the archive of a fleet's folder, and calls visit for each of its files.
func (r Recovery) walk(archive []byte, visit func(name string, text []byte) error) error {
	key, err := age.ParseX25519Identity(r.Key)
	var content io.Reader
	if err == nil {
		content, err = age.Decrypt(bytes.NewReader(archive), key)
	}
	if err == nil {
		content, err = gzip.NewReader(content)
	}
	if err != nil {
		return errRecoveryFile.Wrap(err, "the key of the recovery file does not decrypt the fleet folder in this snapshot").
			Hinted("use the recovery file from the time of this snapshot")
	}
	for files, room := tar.NewReader(content), int64(maxUnpacked); ; {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			if room -= header.Size; room < 0 {
				return errFolder.Because("the snapshot's fleet folder expands to more than %d GiB", maxUnpacked>>30)
			}
		}
		text, unread := io.ReadAll(files)
		if err := errors.Join(err, unread); err != nil || !filepath.IsLocal(header.Name) {
			return errFolder.Wrap(err, "the snapshot's copy of the fleet folder is damaged").Hinted("choose another snapshot with --snapshot")
		}
		if err := visit(header.Name, text); err != nil {
			return err
		}
	}
}
