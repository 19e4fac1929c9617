// This file locates the daemons' keys for secrets.

package bubble

import "path/filepath"

// SecretKeyFile is the setting secrets.keys of every daemon. The file does not exist until a test writes it.
func (f *Fleet) SecretKeyFile() string { return filepath.Join(f.dir, "secret.keys") }
