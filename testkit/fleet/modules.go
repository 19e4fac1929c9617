// This file creates the secret for signing requests to the fleet's push hook.

package fleet

import (
	"context"
	"crypto/rand"
	"os"
)

// HookSecretFile returns the path of the file with the HMAC secret for the hook named "push". The file
// has no final newline. The path is "" unless Options.Modules is set.
func (f *Fleet) HookSecretFile() string {
	if !f.opts.Modules {
		return ""
	}
	return f.path("hook-secret")
}

func (f *Fleet) writeHookSecret(context.Context) error {
	if !f.opts.Modules {
		return nil
	}
	return os.WriteFile(f.HookSecretFile(), []byte(rand.Text()), 0o600)
}
