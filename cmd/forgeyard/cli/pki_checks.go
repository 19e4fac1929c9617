// This file has the checks of the pki commands that change a running fleet.

package cli

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/admin"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/fleetchoice"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// reloadWait is how long the machines get to load the files that a fleet command has just installed, and to connect again.
const reloadWait = 15 * time.Second

// folderOfAuthority returns the fleet folder that contains the given CA directory, or "" if the directory is not in one.
func folderOfAuthority(dir string) string {
	if folder := filepath.Join(dir, ".."); shell.IsFolder(folder) && setup.HasSettings(folder) {
		return folder
	}
	return ""
}

// checkCluster returns an error if the CLI is talking to a cluster other than the one with the given id.
// Without this check, a revocation sent to the wrong cluster would succeed and leave the certificate valid.
func (a *app) checkCluster(ctx context.Context, want fsm.ClusterID) error {
	status, err := shell.Call(ctx, a.App, (*client.Client).ClusterStatus)
	if err == nil && !status.ClusterID.IsZero() && status.ClusterID != want {
		return fleetchoice.ErrAmbiguous.Because("the certificate files belong to cluster %s, but this command calls cluster %s at %s; nothing was changed",
			want, status.ClusterID, strings.Join(a.EndpointNames(), ", ")).
			Hinted("source the file `env` in the right fleet's folder, or give --endpoint")
	}
	return err
}

// unconfirmed lists the hosts and agents that are not known to have a certificate from the given CA.
// Unlike the daemons' own check, it includes those that are disconnected.
func (a *app) unconfirmed(ctx context.Context, authority fsm.CertificateID) (hosts, agents []string, err error) {
	certificates, err := shell.Call(ctx, a.App, (*client.Client).Certificates)
	if err != nil {
		return nil, nil, err
	}
	var renewed []string
	for _, node := range certificates.Nodes {
		for _, peer := range node.Agents {
			if peer.Host && peer.Issuer == authority {
				renewed = append(renewed, peer.Name)
			}
		}
	}
	hostList, err := shell.Call(ctx, a.App, (*client.Client).Hosts)
	if err != nil {
		return nil, nil, err
	}
	for _, host := range hostList.Hosts {
		if host.LastSeen != nil && !slices.Contains(renewed, host.Name) {
			hosts = append(hosts, host.Name)
		}
	}
	agentList, err := shell.Call(ctx, a.App, (*client.Client).Agents)
	for _, agent := range agentList.Agents {
		if agent.State == model.AgentAway {
			agents = append(agents, agent.ID)
		}
	}
	return hosts, agents, err
}

// checkHosts refuses to retire the old CA until every host has connected with a new certificate. A host that is locked out would stop all of its
// services that have volumes. An agent without a new certificate causes only a warning, because agents lose no data and this one may no longer exist.
func (a *app) checkHosts(ctx context.Context, req clustermodel.RotateRequest) error {
	hosts, agents, err := a.unconfirmed(ctx, req.Rotation.To)
	switch {
	case err != nil && req.Force:
		a.Note("warning: it is unknown which hosts and agents are cut off: %v", err)
	case err != nil:
		return err
	case hosts != nil && !req.Force:
		return admin.ErrRotation.Because("the fleet is not ready: these hosts have not connected with a new certificate, "+
			"and would stop their services that have volumes: %s", strings.Join(hosts, ", ")).
			Hinted("switch them on, and renew their certificates with forgeyard pki renew; --force cuts them off")
	}
	a.NoteNames("warning: these are cut off unless they have a new certificate: %s", slices.Concat(hosts, agents))
	return nil
}

// checkRotation performs a dry run of one step of a CA rotation. If the CA is part of a fleet folder, a failing check is
// retried briefly, so that machines can reload their certificates. The error's hint then refers to the `fleet` commands.
func (a *app) checkRotation(ctx context.Context, dir string, req clustermodel.RotateRequest) (clustermodel.Rotated, error) {
	req.DryRun = true
	for deadline := time.Now().Add(reloadWait); ; {
		doc, err := shell.Call1(ctx, a.App, (*client.Client).Rotate, req)
		if err == nil && req.Retire != 0 {
			err = a.checkHosts(ctx, req)
		}
		if err == nil || folderOfAuthority(dir) == "" {
			return doc, err
		}
		_, problem := shell.Explain(err)
		if problem.Code != admin.ErrRotation.Code {
			return doc, err
		}
		if time.Now().After(deadline) {
			return doc, a.adviseFleetCommand(ctx, problem, req)
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return doc, err
		}
	}
}

// adviseFleetCommand returns the error for a refused CA rotation step, with a hint that names a
// `forgeyard fleet` command. The daemon's own hint assumes a fleet that was set up by hand.
func (a *app) adviseFleetCommand(ctx context.Context, problem access.Problem, req clustermodel.RotateRequest) error {
	refusal := admin.ErrRotation.Because("%s", problem.Message)
	if req.Retire == 0 {
		return refusal.Hinted("switch every machine on, and repeat this command after: forgeyard fleet apply")
	}
	if list, err := shell.Call(ctx, a.App, (*client.Client).Certificates); err == nil && len(list.Revoked) >= fsm.MaxRevoked {
		return refusal.Hinted("%s", problem.Hint) // Keep the daemon's advice, because renewing certificates does not help if the revocation list is full.
	}
	return refusal.Hinted("switch every machine on, and repeat this command after: forgeyard fleet renew")
}
