// Package secret is the daemon's side of stored secrets: their routes, their keys, trusted agents, and what a job gets.
// Any daemon serves all of it, so it needs no role. The encryption is in roles/internal/vault.
//
// This file defines the module and its routes.
package secret

import (
	"net/http"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/secret/model"
)

// Secrets is the part of this module that other subsystems use.
type Secrets struct {
	// Vault gives direct access to the secrets, for subsystems that do their own authorization.
	Vault *vault.Vault
	host  module.Host
}

// Module creates the daemon module for stored secrets. The keys come from the setting secrets.keys.
func Module(host module.Host, keys []config.SecretRef) (module.Module, *Secrets) {
	s := &Secrets{Vault: &vault.Vault{Store: host.Store, Refs: keys}, host: host}
	return module.Module{
		Name: "stored-secrets", Routes: s.routes(), Findings: s.findings, Services: []actors.Service{{Name: "secret-keys", Run: s.checkAtStart}},
	}, s
}

func (s *Secrets) routes() []access.Route {
	change, keys := access.JSONOf[model.Change](), access.JSONOf[model.Keys]()
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/secrets", Permission: access.SecretRead, Scope: access.AnyScope(), Handler: access.JSON(s.list),
			Doc: &access.Doc{Summary: "List secrets, without their values", Response: access.JSONOf[model.List](), Parameters: []access.Parameter{
				access.Query[string]("repository", "Only this repository's."), access.Query[string]("environment", "Only this environment's."),
			}},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/secrets", Permission: access.SecretManage,
			Activity: access.Write, Audit: "secret.set", Handler: access.JSON(s.set),
			Scope: scopeInBody(func(in model.SetRequest) model.Scope { return in.Scope }),
			Doc: &access.Doc{Summary: "Store secrets", Request: access.JSONOf[model.SetRequest](), Response: change, Parameters: []access.Parameter{
				access.Query[bool](replaceBackupKeys, "Also replace the secrets with which the environment's backup works."),
			}},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/secret-removals", Permission: access.SecretManage,
			Activity: access.Write, Audit: "secret.remove", Handler: access.JSON(s.remove),
			Scope: scopeInBody(func(in model.RemoveRequest) model.Scope { return in.Scope }),
			Doc:   &access.Doc{Summary: "Remove secrets", Request: access.JSONOf[model.RemoveRequest](), Response: change},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/secret-reverts", Permission: access.SecretManage, Activity: access.Write, Audit: "secret.revert",
			Scope: scopeInBody(func(in model.RevertRequest) model.Scope { return in.Scope }), Handler: access.JSON(s.revert),
			Doc: &access.Doc{Summary: "Bring back a secret's previous value", Request: access.JSONOf[model.RevertRequest](), Response: change},
		},
		{
			Method: http.MethodGet, Pattern: "/v1/secret-keys", Permission: access.ClusterRead, Handler: access.JSON(s.listKeys),
			Doc: &access.Doc{Summary: "The ids of this daemon's keys for secrets, and of those in use", Response: keys},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/secret-keys/{id}/encrypt", Permission: access.ClusterManage,
			Audit: "secret.encrypt", Handler: access.JSON(s.encrypt),
			Doc: &access.Doc{Summary: "Encrypt every secret again under this key, which must be the daemon's first", Response: keys},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/secret-keys/{id}/forget", Permission: access.ClusterRecover,
			StepUp: true, Audit: "secret.forget", Handler: access.JSON(s.forget),
			Doc: &access.Doc{Summary: "Discard a lost key, and delete the secrets that need it", Response: keys},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/agents/{id}/trust", Permission: access.ClusterManage, Audit: "agent.trust", Handler: access.JSON(s.trust),
			Doc: &access.Doc{
				Summary: "Allow or deny stored secrets for an agent", Request: access.JSONOf[model.TrustRequest](), Response: access.JSONOf[model.Trust](),
			},
		},
	}
}

func meta(kind string) model.Meta { return model.Meta{APIVersion: "forgeyard.dev/v1", Kind: kind} }
