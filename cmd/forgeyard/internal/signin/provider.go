// This file contains the OpenID Connect provider: its discovery, and the exchange of a code for a person with groups.

package signin

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/fsm"
)

// providerTimeout bounds one request to the provider.
const providerTimeout = 10 * time.Second

var (
	errProviderDown = &access.Fault{
		Status: http.StatusBadGateway, Code: "FY-AUTH-032", Message: "the sign-in provider cannot be used",
		Hint: "try again later; meanwhile an admin can sign in with: forgeyard console",
	}
	errRefused = &access.Fault{Status: http.StatusUnauthorized, Code: "FY-AUTH-033", Message: "the sign-in was refused", Hint: "sign in again"}
	errNoGroup = &access.Fault{
		Status: http.StatusForbidden, Code: "FY-AUTH-034", Message: "none of your groups has a permission here",
		Hint: "ask an admin to add you to a group that api.oidc.groups names",
	}
)

// provider is the client of the identity provider. It caches nothing between sign-ins, so a daemon can start while the
// provider is down, and sees new keys and secrets at once.
type provider struct {
	config.OIDC
	now       func() time.Time
	ownScopes bool // true if the configuration sets the OIDC scopes explicitly
}

func (s *Sessions) provider() provider {
	return provider{s.cfg.OIDC.WithDefaults(), s.cfg.Now, len(s.cfg.OIDC.Scopes) > 0}
}

// connection is a client for the sign-in provider, built from its freshly fetched configuration.
type connection struct {
	*oidc.Provider                 // the OpenID Connect provider; nil when signing in with GitHub
	ctx            context.Context // carries the HTTP client for requests to the provider
	oauth          oauth2.Config
}

func (p provider) connect(ctx context.Context, redirect string) (connection, error) {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	if !p.CA.IsZero() {
		pem, err := p.CA.Read()
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		if err != nil || !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(userinput.Text(pem)) {
			return connection{}, errProviderDown.Because("api.oidc.ca is not a readable file of certificates")
		}
	}
	ctx = oidc.ClientContext(ctx, &http.Client{Transport: transport, Timeout: providerTimeout})
	if p.GitHub {
		return connection{ctx: ctx, oauth: p.gitHubConfig(redirect)}, nil
	}
	found, err := oidc.NewProvider(ctx, p.Issuer)
	// Providers differ in the trailing slash of their issuer URL, and Gitea has changed it between releases.
	if other := (*oidc.IssuerMismatchError)(nil); errors.As(err, &other) && strings.TrimSuffix(other.Discovered, "/") == strings.TrimSuffix(p.Issuer, "/") {
		found, err = oidc.NewProvider(ctx, other.Discovered)
	}
	if err != nil {
		return connection{}, errProviderDown.Because("the sign-in provider cannot be used: %.300v", err)
	}
	// Request only those default OAuth scopes that the provider advertises, because Google and Entra refuse any others.
	// Scopes that the operator configured are always requested, because some providers advertise an incomplete list.
	var offer struct {
		Scopes []string `json:"scopes_supported"`
	}
	listed := found.Claims(&offer) == nil && len(offer.Scopes) > 0 && !p.ownScopes
	scopes := slices.DeleteFunc(slices.Clone(p.Scopes), func(s string) bool { return s == oidc.ScopeOpenID || listed && !slices.Contains(offer.Scopes, s) })
	return connection{found, ctx, oauth2.Config{
		ClientID: p.ClientID, Endpoint: found.Endpoint(), RedirectURL: redirect, Scopes: append([]string{oidc.ScopeOpenID}, scopes...),
	}}, nil
}

// person is a user who has signed in.
type person struct {
	name   string
	groups []string // groups holds only the groups that the configuration mentions.
}

// identify exchanges an authorization code for the user's identity. It also returns the user if the error is errNoGroup.
func (p provider) identify(ctx context.Context, f flow, code string) (who person, err error) {
	c, err := p.connect(ctx, f.Redirect)
	if err != nil {
		return who, err
	}
	if !p.ClientSecret.IsZero() {
		secret, err := p.ClientSecret.Read()
		if err != nil {
			return who, errProviderDown.Because("api.oidc.client_secret cannot be read")
		}
		c.oauth.ClientSecret = userinput.Token(secret)
	}
	tokens, err := c.oauth.Exchange(c.ctx, code, oauth2.VerifierOption(f.Verifier))
	if refusal := (*oauth2.RetrieveError)(nil); errors.As(err, &refusal) && refusal.ErrorCode != "" {
		return who, errRefused.Because("the sign-in provider refused the authorization code: %.64s: %.200s", refusal.ErrorCode, refusal.ErrorDescription)
	} else if err != nil {
		return who, errProviderDown.Because("the sign-in provider cannot be used: %.300v", err)
	}
	if p.GitHub {
		return p.gitHubPerson(ctx, c, tokens)
	}
	text, _ := tokens.Extra("id_token").(string)
	id, err := c.VerifierContext(c.ctx, &oidc.Config{ClientID: p.ClientID, Now: p.now}).Verify(c.ctx, text)
	if err != nil {
		return who, errRefused.Because("the provider's ID token is not valid: %.300v", err)
	}
	var said providerClaims
	switch err := id.Claims(&said); {
	case err != nil || id.Subject == "":
		return who, errRefused.Because("the provider's ID token has no subject")
	case subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(f.Nonce)) != 1:
		return who, errRefused.Because("the provider's ID token has the nonce of another sign-in")
	case said["azp"] != nil && !slices.Contains(said.texts("azp"), p.ClientID):
		return who, errRefused.Because("the provider's ID token was issued to another client")
	}
	if (said[p.NameClaim] == nil || said[p.GroupsClaim] == nil) && c.UserInfoEndpoint() != "" {
		info, err := c.UserInfo(c.ctx, oauth2.StaticTokenSource(tokens))
		if err != nil {
			return who, errProviderDown.Because("the provider's userinfo cannot be read: %.300v", err)
		}
		if info.Subject != id.Subject || info.Claims(&said) != nil {
			return who, errRefused.Because("the sign-in provider's userinfo describes another person")
		}
	}
	return p.personOf(said)
}

// providerClaims are the claims of an ID token, or of the userinfo.
type providerClaims map[string]json.RawMessage

// texts reads a claim that is a string or a list of strings.
func (c providerClaims) texts(name string) (list []string) {
	var one string
	if json.Unmarshal(c[name], &one) == nil && one != "" {
		return []string{one}
	}
	if json.Unmarshal(c[name], &list) != nil {
		return nil
	}
	return list
}

// maxPersonName is the maximum length of an email address, in bytes.
const maxPersonName = 254

func (p provider) personOf(said providerClaims) (who person, err error) {
	names := said.texts(p.NameClaim)
	switch {
	case len(names) != 1 || names[0] == "" || names[0] != fsm.Clip(names[0], maxPersonName):
		return who, errRefused.Because("the provider gave no usable claim %s", p.NameClaim).
			Hinted("ask an admin to check api.oidc.name_claim and api.oidc.scopes")
	case p.NameClaim == "email" && strings.Trim(string(said["email_verified"]), `"`) == "false":
		return who, errRefused.Because("the sign-in provider has not verified the email address %s", names[0]).Hinted("verify it there, and sign in again")
	}
	who.name = names[0]
	for _, group := range said.texts(p.GroupsClaim) {
		if len(p.Groups[group]) > 0 {
			who.groups = append(who.groups, group)
		}
	}
	if who.groups == nil && said[p.GroupsClaim] == nil && (said["hasgroups"] != nil || strings.Contains(string(said["_claim_names"]), `"groups"`)) {
		return who, errNoGroup.Because("the provider left out the groups of %s, because there are too many", who.name).
			Hinted("ask an admin to make the provider send only the groups that are assigned to this application, or to set api.oidc.groups_claim to roles")
	}
	if who.groups == nil {
		return who, errNoGroup.Because("%s is in no group that has a permission here; the sign-in provider reports these groups: %.300q",
			who.name, said.texts(p.GroupsClaim))
	}
	return who, nil
}
