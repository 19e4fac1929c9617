// This file sets up a standalone machine, which runs an agent and a daemon without Raft. Its directory
// has the layout of a fleet folder, so that `init --adopt` can later turn it into a fleet.

package setup

import (
	"context"
	"errors"
	"io/fs"
	"net/url"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// StandaloneName is the id of both the agent and the host in a standalone installation.
const StandaloneName = "local"

// Standalone holds the paths of the files that were set up for a standalone daemon and its agent.
type Standalone struct {
	Config   string
	AgentDir string // holds agent.crt, agent.key, ca.crt and the agent's work
}

// HasStandalone reports whether WriteStandalone has completed in dir.
func HasStandalone(dir string) bool { return exists(filepath.Join(dir, "standalone.ron")) }

// WriteStandalone prepares the database and dir, which is an absolute path.
func WriteStandalone(ctx context.Context, dir string, d Database) (Standalone, error) {
	s := Standalone{Config: filepath.Join(dir, "standalone.ron"), AgentDir: filepath.Join(dir, "agent")}
	if exists(filepath.Join(dir, "founder.json")) {
		return s, errInUse.Because("%s now belongs to a cluster, and can no longer be used by a standalone daemon", dir)
	}
	if exists(s.Config) && d.Owner == "" {
		return s, nil // Do not contact the database, because a machine that is already set up must start while PostgreSQL is down, as a daemon does.
	}
	db, err := d.prepare(ctx, dir)
	if err != nil {
		return s, err
	}
	defer db.close(ctx)
	newFleet := !exists(pkiDir(dir))
	ca, err := authority(ctx, dir, db, false)
	if err != nil {
		return s, err
	}
	for out, subject := range map[string]pki.Subject{
		filepath.Join(dir, "data", "identity"): pki.Node(ca.Cluster(), cluster.NewNodeID()),
		s.AgentDir:                             {Cluster: ca.Cluster(), Kind: pki.KindAgent, ID: StandaloneName},
	} {
		if _, err := certificate(ca, dir, out, subject, machineDays); err != nil {
			return s, err
		}
	}
	settings := settingsPage{NewFleet: newFleet, Init: Init{Fleet: Fleet{Dir: dir}, CAS: fileURL(filepath.Join(dir, "cas"))}}
	return s, create(s.Config, render("standalone.ron", settings))
}

// RenewStandalone renews the certificates of the standalone installation in dir. It renews only those that are past half of their lifetime.
func RenewStandalone(dir string) error {
	if !exists(filepath.Join(pkiDir(dir), pki.CAKeyFile)) {
		return nil // Skip the renewal, because the operator may have moved the CA's key to a safe place. Doctor warns before a certificate expires.
	}
	f := Fleet{Dir: dir}
	for _, name := range []string{"data/identity/node.crt", "agent/agent.crt", "trusted/agent.crt", "host/host.crt"} {
		c, err := f.Certificates().read(filepath.Join(dir, name), f.Certificates().validity("", machineDays))
		if c.Due {
			err = f.Certificates().Renew(c)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// WriteStandaloneHost makes a prepared machine a host for services too. It returns the folder with host.crt, host.key
// and ca.crt.
func WriteStandaloneHost(dir string) (string, error) {
	return standaloneRole(dir, DeployHost)
}

// WriteStandaloneSecrets sets up stored secrets for the standalone installation in dir, by creating
// the encryption key. It returns the folder with the trusted agent's agent.crt, agent.key and ca.crt.
func WriteStandaloneSecrets(dir string) (string, error) {
	if err := create(standaloneKeys(dir), newKeysFile()); err != nil {
		return "", err
	}
	return standaloneRole(dir, TrustedAgent)
}

func standaloneRole(dir string, r Role) (string, error) {
	out := filepath.Join(dir, r.folder())
	if exists(filepath.Join(out, string(r.Kind())+".crt")) && exists(filepath.Join(out, pki.CAFile)) {
		return out, nil // Do not load the CA, whose key may have been moved to a safe place.
	}
	ca, err := pki.LoadAuthority(pkiDir(dir))
	if err == nil {
		_, err = certificate(ca, dir, out, pki.Subject{Cluster: ca.Cluster(), Kind: r.Kind(), ID: r.ID(StandaloneName)}, machineDays)
	}
	return out, err
}

func fileURL(path string) string { return (&url.URL{Scheme: "file", Path: path}).String() }
