// The witness on a node's disk.

package dbrecovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/store"
)

const witnessFile = "witness.json"

// Load reads what a node remembered of its database; nothing when it has no file yet.
func Load(dataDir string) (known store.Witnessed, err error) {
	path := filepath.Join(dataDir, witnessFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return known, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &known)
	}
	if err != nil {
		return store.Witnessed{}, fmt.Errorf("read %s: %w", path, err)
	}
	return known, nil
}

// Save replaces the file. The directory is not synced: after a power cut the previous content is as good, only older.
func Save(dataDir string, known store.Witnessed) error {
	path := filepath.Join(dataDir, witnessFile)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(f).Encode(known), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
