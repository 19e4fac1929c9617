// This file loads the certificates and keys that authenticate the API and its callers.

package daemon

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// authentication holds the certificates and keys, loaded from files, with which the API authenticates
// callers. Service tokens and browser sign-in are added later, by daemon modules.
type authentication struct {
	access server.Access
	keys   *token.Keys // the public keys of signed tokens; nil if none is accepted
}

func loadAuthentication(p *process) (a authentication, err error) {
	api, identity := p.cfg.API, p.out.Identity
	if !api.Cert.IsZero() && identity != nil {
		names, err := identity.ServeAPICertificate(api.Cert.Name, api.Key.Name)
		if err != nil {
			return a, err
		}
		api.Hosts = slices.Concat(api.Hosts, names) // The API also accepts requests whose Host header is one of the certificate's names.
	}
	a.access = server.Access{Hosts: api.HostNames(), PublicMetrics: api.Metrics == config.Everyone}
	if a.access.Public, err = p.publicName(); err != nil {
		return a, err
	}
	if api.TLS {
		if identity == nil {
			return a, pki.ErrFiles
		}
		a.access.Identity = identity
	}
	if len(api.Tokens.Keys) > 0 {
		if a.keys, err = token.OpenKeys(api.Tokens.Keys, p.out.Now, p.log); err != nil {
			return a, &config.Error{
				Code: config.CodeInvalid, Path: "api.tokens.keys", Err: fmt.Errorf("api.tokens.keys: %w", err),
				Hint: "each is a .pub file of forgeyard token keygen, or a directory of them",
			}
		}
		a.access.Tokens = token.NewVerifier(p.self.Cluster, a.keys, p.out.Now)
		p.log.Info("the API accepts tokens", "keys", a.keys.Count())
	}
	return a, nil
}

// trustsKey reports whether this daemon accepts the tokens that a key has signed.
func (a authentication) trustsKey(id string) (trusted bool) {
	if a.keys != nil {
		_, trusted = a.keys.Find(id)
	}
	return trusted
}
