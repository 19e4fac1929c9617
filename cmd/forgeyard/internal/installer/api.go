// This file defines the part of the daemons' API that the installer calls. Tests replace it with an in-memory fleet.

package installer

import (
	"context"
	"net"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// API is the part of client.Client that the installer uses.
type API interface {
	clusterAPI
	agentAPI
	serviceAPI
	envops.API
	backupAPI
	SecretKeys(context.Context) (secret.Keys, error)
	EncryptSecrets(ctx context.Context, keyID string) (secret.Keys, error)
	Close()
}

type clusterAPI interface {
	Ready(context.Context) (client.Text, error)
	Versions(context.Context) (model.Versions, error)
	Members(context.Context) (health.MemberList, error)
	WhatIf(ctx context.Context, lose []string) (diagnosis.WhatIf, error)
	PromoteMember(context.Context, model.PromoteRequest) (model.Promoted, error)
	RemoveMember(context.Context, model.MemberRequest) (model.Change, error)
	Revoke(context.Context, model.RevokeRequest) (model.Revoked, error)
	Maintenance(context.Context) (model.Maintenance, error)
	SetMaintenance(context.Context, model.MaintenanceRequest) (model.MaintenanceChange, error)
}

type agentAPI interface {
	Agent(context.Context, string) (runs.AgentDocument, error)
	DrainAgent(context.Context, string, runs.AgentRequest) (runs.AgentDocument, error)
	UndrainAgent(context.Context, string, runs.AgentRequest) (runs.AgentDocument, error)
	RemoveAgent(context.Context, string, runs.AgentRequest) (runs.AgentDocument, error)
	TrustAgent(context.Context, string, secret.TrustRequest) (secret.Trust, error)
}

type serviceAPI interface {
	Rollouts(ctx context.Context, environment string, page client.Page) (service.RolloutList, error)
	ChangeEnvironment(context.Context, service.SettingsChange) (service.Environment, error)
	Hosts(context.Context) (service.HostList, error)
	LabelHost(context.Context, string, service.LabelRequest) (service.Host, error)
	RemoveHost(context.Context, string) (service.Host, error)
}

type backupAPI interface {
	FleetBackup(context.Context) (model.FleetBackup, error)
	RequestFleetBackup(context.Context, model.FleetBackupRequest) (model.FleetBackup, error)
	SetUpFleetBackup(context.Context, model.FleetBackupSettings) (model.FleetBackup, error)
	SwitchFleetBackupOff(context.Context) (model.FleetBackup, error)
	StoreFolder(context.Context, model.FolderArchive) (model.FleetBackup, error)
	LostReleases(context.Context) (model.LostReleases, error)
}

func dial(folder setup.Fleet, hosts []string) (API, error) { return Connect(folder, hosts) }

// Connect returns a client for the daemons on the given machines. It authenticates with the fleet folder's admin certificate.
func Connect(folder setup.Fleet, hosts []string) (*client.Client, error) {
	admin := filepath.Join(folder.Dir, "admin")
	authorities, err := textfile.Read(filepath.Join(admin, pki.CAFile))
	if err != nil {
		return nil, err
	}
	pair, err := textfile.ReadKeyPair(filepath.Join(admin, "admin.crt"), filepath.Join(admin, "admin.key"))
	if err != nil {
		return nil, err
	}
	security := client.Security{Certificate: &pair}
	if security.Authorities, err = pki.ParseAuthorities(authorities); err != nil {
		return nil, err
	}
	var endpoints []string
	for _, host := range hosts {
		endpoints = append(endpoints, "https://"+net.JoinHostPort(host, "7480"))
	}
	c, err := client.NewSecured(endpoints, security)
	if err == nil {
		c.ResolveWith(setup.ResolveDaemon)
	}
	return c, err
}
