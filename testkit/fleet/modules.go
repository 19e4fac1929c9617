// This file creates the secret for signing requests to the fleet's push hook.

package fleet

import (
	"context"
	"crypto/rand"
	"os"
)

// HookSecretFile holds the HMAC secret of the hook push, without a final newline; "" without Options.Modules.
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
