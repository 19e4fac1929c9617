// This file sets up a key and a trusted agent for stored secrets.

package fleet

import (
	"context"
	"net/http"
	"os"

	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

const trustedAgent = "agent-trusted"

// SecretKeyFile is the daemons' setting secrets.keys; "" without Options.Secrets.
func (f *Fleet) SecretKeyFile() string {
	if !f.opts.Secrets {
		return ""
	}
	return f.path("secret.keys")
}

func (f *Fleet) writeSecretKey(context.Context) error {
	if !f.opts.Secrets {
		return nil
	}
	return os.WriteFile(f.SecretKeyFile(), []byte(secret.NewKey()+"\n"), 0o600)
}

func (f *Fleet) startTrustedAgent(ctx context.Context) error {
	if !f.opts.Secrets {
		return nil
	}
	if err := f.Nodes()[0].Call(ctx, http.MethodPost, "/v1/agents/"+trustedAgent+"/trust", model.TrustRequest{Trusted: true}, nil); err != nil {
		return err
	}
	return f.startAgent(trustedAgent)
}
