// This file configures sign-in by OpenID Connect: the provider, and the permissions of its groups.

package config

import (
	"cmp"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// OIDC names the provider at which people sign in. It must be the same on every daemon.
type OIDC struct {
	Issuer       string    `ron:"issuer" doc:"URL of the OpenID Connect provider at which people sign in"`
	GitHub       bool      `ron:"github" doc:"the issuer is a GitHub Enterprise Server; https://github.com needs no such setting"`
	ClientID     string    `ron:"client_id" doc:"this fleet's id at the provider"`
	ClientSecret SecretRef `ron:"client_secret" doc:"its secret, unless it is a public client: File(\"…\")"`
	CA           SecretRef `ron:"ca" doc:"authority of the provider's certificate, if the system does not trust it: File(\"…\")"`
	Scopes       []string  `ron:"scopes" doc:"scopes to ask for, besides openid; by default profile, email and groups"`
	NameClaim    string    `ron:"name_claim" doc:"claim that names a person in approvals and the audit log; by default preferred_username"`
	GroupsClaim  string    `ron:"groups_claim" doc:"claim that lists a person's groups; by default groups"`
	Groups       Groups    `ron:"groups" doc:"permissions by group, such as {\"acme:ops\": [\"cluster.read\"]}; \"*\" is every permission"`
}

// GitHubIssuer is GitHub's issuer. GitHub offers no OpenID Connect for users, so they sign in through an OAuth app.
const GitHubIssuer = "https://github.com"

// WithDefaults fills in the scopes and the claims that were left out.
func (o OIDC) WithDefaults() OIDC {
	if len(o.Scopes) == 0 {
		o.Scopes = []string{"profile", "email", "groups"}
	}
	o.GitHub = o.GitHub || strings.TrimSuffix(o.Issuer, "/") == GitHubIssuer
	o.NameClaim, o.GroupsClaim = cmp.Or(o.NameClaim, "preferred_username"), cmp.Or(o.GroupsClaim, "groups")
	return o
}

// Groups maps each of the identity provider's groups to its permissions.
type Groups map[string][]string

// EveryPermission grants a group all permissions.
const EveryPermission = "*"

// String returns the map in RON syntax.
func (g Groups) String() string {
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(g)) {
		var permissions []string
		for _, p := range g[name] {
			permissions = append(permissions, quote(p))
		}
		entries = append(entries, quote(name)+": ["+strings.Join(permissions, ", ")+"]")
	}
	return "{" + strings.Join(entries, ", ") + "}"
}

func (c *checker) oidc() {
	o := c.l.API.OIDC
	switch {
	case o.Issuer == "" && o.ClientID == "" && len(o.Groups) == 0:
		return
	case !webURL(o.Issuer) || strings.ContainsAny(o.Issuer, "?#") || strings.Contains(o.Issuer, "/.well-known/"):
		c.invalid("api.oidc.issuer", `write it like "https://git.example.org", without /.well-known/…`, "%q is not the URL of a provider", o.Issuer)
	case plainAndRemote(o.Issuer):
		c.invalid("api.oidc.issuer", "use https://; api.oidc.ca names a private authority", "an attacker on the path to %s could sign in as anybody", o.Issuer)
	}
	if o.ClientID == "" {
		c.invalid("api.oidc.client_id", "register the fleet as an application at the provider, which then shows the client id", "must be set for sign-in")
	}
	if o.WithDefaults().GitHub && o.ClientSecret.IsZero() {
		c.invalid("api.oidc.client_secret", "generate one on the page of the OAuth app", "must be set for sign-in with GitHub")
	}
	if len(o.Groups) == 0 {
		c.invalid("api.oidc.groups", `write it like {"acme:ops": ["cluster.read", "run.read"]}`, "nobody can sign in unless at least one group is configured")
	}
	for _, name := range slices.Sorted(maps.Keys(o.Groups)) {
		for _, text := range o.Groups[name] {
			// Accept any custom permission here, because only the running daemon knows which ones its modules define.
			if p := access.Permission(text); text != EveryPermission && !p.Custom() && p.Check(nil) != nil {
				c.invalid("api.oidc.groups", "", "group %q: %v", name, p.Check(nil))
			}
		}
	}
}

// plainAndRemote reports whether a valid URL is reached over the network without TLS.
func plainAndRemote(text string) bool {
	u, _ := url.Parse(text)
	return u.Scheme == "http" && !Loopback(net.JoinHostPort(u.Hostname(), "80"))
}
