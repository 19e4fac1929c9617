// This file defines the installer's external dependencies. Tests replace them with an in-memory fleet.

package installer

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/roles/runner"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Outside provides access to the machines, the daemons, PostgreSQL and the fleet's backup.
type Outside struct {
	Machines machine.Machines
	// Dial returns an API client that tries the daemons on the given hosts in turn. It authenticates with
	// the admin credentials in the fleet's folder.
	Dial      func(folder setup.Fleet, hosts []string) (API, error)
	Database  Database
	Snapshots Snapshots
	// LookupHost returns the addresses of a name.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// IsThisMachine reports whether a name leads to the machine on which this program runs.
	IsThisMachine func(ctx context.Context, host string) bool
}

// Real returns the dependencies for a real fleet.
func Real() Outside {
	return Outside{
		Machines: machine.Shell{}, Dial: dial, Database: postgres{}, Snapshots: repository{},
		LookupHost: net.DefaultResolver.LookupHost, IsThisMachine: setup.IsThisMachine,
	}
}

// API is the part of client.Client that the installer uses.
type API interface {
	clusterAPI
	agentAPI
	serviceAPI
	environmentAPI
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
	Agent(context.Context, string) (runner.AgentDocument, error)
	DrainAgent(context.Context, string, runner.AgentRequest) (runner.AgentDocument, error)
	UndrainAgent(context.Context, string, runner.AgentRequest) (runner.AgentDocument, error)
	RemoveAgent(context.Context, string, runner.AgentRequest) (runner.AgentDocument, error)
	TrustAgent(context.Context, string, secret.TrustRequest) (secret.Trust, error)
}

type serviceAPI interface {
	Environments(context.Context) (service.EnvironmentList, error)
	Hosts(context.Context) (service.HostList, error)
	LabelHost(context.Context, string, service.LabelRequest) (service.Host, error)
	RemoveHost(context.Context, string) (service.Host, error)
}

type environmentAPI interface {
	Environment(ctx context.Context, name string) (service.Environment, error)
	RequestRollout(ctx context.Context, key, name string, action service.Action, in service.RolloutRequest) (service.Rollout, error)
	RestoreEnvironment(ctx context.Context, key, name string, in service.RestoreRequest) (service.Rollout, error)
	Rollout(ctx context.Context, id string) (service.Rollout, error)
	SetHome(ctx context.Context, name string, in service.HomeRequest) (service.Environment, error)
	BeginEnvironmentMaintenance(ctx context.Context, name string, in service.MaintenanceRequest) (service.Environment, error)
	EndEnvironmentMaintenance(ctx context.Context, name string) (service.Environment, error)
	RunTask(ctx context.Context, key, name, task string) (service.Command, error)
	Command(ctx context.Context, name, id string) (service.Command, error)
	Commands(ctx context.Context, name, task string, page client.Page) (service.CommandList, error)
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
	authorities, err := os.ReadFile(filepath.Join(admin, pki.CAFile))
	if err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(filepath.Join(admin, "admin.crt"), filepath.Join(admin, "admin.key"))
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

// Database is the installer's interface to PostgreSQL. It wraps the methods of setup.Tickets and setup.Database that connect to the server.
type Database interface {
	Admissions(context.Context, setup.Tickets) (map[string]setup.Admission, error)
	ConnectionNotes(context.Context, setup.Fleet) []string
	WriteTickets(context.Context, setup.Tickets) error
	Redirect(ctx context.Context, d setup.Database, dir string, accept func(setup.Target) error) error
	Load(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error
	Rehearse(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error
}

type postgres struct{}

func (postgres) Admissions(ctx context.Context, t setup.Tickets) (map[string]setup.Admission, error) {
	return t.Admissions(ctx)
}

func (postgres) ConnectionNotes(ctx context.Context, f setup.Fleet) []string {
	return f.ConnectionNotes(ctx)
}

func (postgres) WriteTickets(ctx context.Context, t setup.Tickets) error {
	_, err := t.Write(ctx)
	return err
}

func (postgres) Redirect(ctx context.Context, d setup.Database, dir string, accept func(setup.Target) error) error {
	return d.Redirect(ctx, dir, accept)
}

func (postgres) Load(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error {
	return d.Load(ctx, dir, s)
}

func (postgres) Rehearse(ctx context.Context, d setup.Database, dir string, s fleetbackup.Snapshot) error {
	return d.Rehearse(ctx, dir, s)
}

// Snapshots has the methods of package fleetbackup that need restic or pg_restore.
type Snapshots interface {
	Fetch(ctx context.Context, r setup.Recovery, id, dir string) (fleetbackup.Snapshot, error)
	FetchStore(ctx context.Context, s fleetbackup.Snapshot, rehash bool) (dir string, err error)
	CheckServer(s fleetbackup.Snapshot, version int) error
	// Successor checks whether the fleet was already restored after the backup snapshot id was taken. It
	// returns the newest snapshot of that restored fleet, or nil.
	Successor(ctx context.Context, r setup.Recovery, id, dir string) (*fleetbackup.Successor, error)
}

type repository struct{}

func (repository) Fetch(ctx context.Context, r setup.Recovery, id, dir string) (fleetbackup.Snapshot, error) {
	return r.Fetch(ctx, r.Cluster, id, dir)
}

func (repository) FetchStore(ctx context.Context, s fleetbackup.Snapshot, rehash bool) (string, error) {
	return s.FetchStore(ctx, rehash)
}

func (repository) CheckServer(s fleetbackup.Snapshot, version int) error {
	return s.CheckServer(version)
}

func (repository) Successor(ctx context.Context, r setup.Recovery, id, dir string) (*fleetbackup.Successor, error) {
	return r.Successor(ctx, id, dir)
}
