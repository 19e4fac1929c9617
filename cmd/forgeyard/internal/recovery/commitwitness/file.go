// This file stores on a node's disk which commits PostgreSQL has acknowledged.

package commitwitness

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const witnessFile = "witness.json"

// Load reads a node's saved record of acknowledged commits. It returns the zero value if there is no file yet.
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

// save atomically replaces the commit witness file in dataDir.
func save(dataDir string, known store.Witnessed) error {
	text, err := json.Marshal(known)
	if err != nil {
		return err
	}
	return atomicfile.WriteOwned(filepath.Join(dataDir, witnessFile), append(text, '\n'))
}
