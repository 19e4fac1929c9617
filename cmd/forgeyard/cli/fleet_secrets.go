// This file sets up a trusted agent for `forgeyard fleet` and `forgeyard standalone`. Jobs that use stored secrets can run only on a trusted agent.

package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func (f *fleetApp) rotateSecretKey(ctx context.Context, named []string) error {
	if len(named) > 0 {
		return shell.Usagef("leave MACHINE out", "--secrets applies to all daemons, so it takes no MACHINE")
	}
	in, _, err := f.open(nil)
	if err != nil {
		return err
	}
	keys, err := f.changing(in).RotateSecretKey(ctx)
	if err != nil {
		return err
	}
	text := "every secret is encrypted under the key " + keys.Keys[0].ID
	if !in.Folder.Backup().HasRecoveryFile() {
		text += fmt.Sprintf(". Back up %s now; its older keys are for older backups", in.Folder.SecretKeys().File())
	}
	return f.done(in.Folder.Hosts, text)
}

// trustedAgent returns a command that runs the trusted agent of a standalone daemon. The command has the
// daemon mark the agent as trusted before starting it, so that the agent never takes an untrusted job.
func trustedAgent(agent *cobra.Command, dir string, cfg config.Config, slots int) (*cobra.Command, error) {
	dir, err := setup.WriteStandaloneSecrets(dir)
	if err != nil {
		return nil, err
	}
	in := func(name string) string { return filepath.Join(dir, name) }
	run := &cobra.Command{RunE: func(c *cobra.Command, _ []string) error {
		daemon, err := client.NewSecured([]string{"unix://" + cfg.Admin.Socket}, client.Security{})
		if err != nil {
			return err
		}
		defer daemon.Close()
		for pause := (backoff.Pause{First: 50 * time.Millisecond, Limit: 5 * time.Second}); !isTrusted(c.Context(), daemon); {
			if pause.Sleep(c.Context()) != nil {
				return nil
			}
		}
		agent.SetContext(c.Context())
		return agent.RunE(agent, nil)
	}}
	return run, agent.ParseFlags([]string{
		"--endpoints", cfg.Agents.Advertise, "--slots", strconv.Itoa(slots), "--dir", in("state"), "--cert",
		in("agent.crt"), "--key", in("agent.key"), "--ca", in("ca.crt"),
	})
}

// isTrusted tries to make the standalone daemon trust its agent for secrets, and reports whether the agent is now
// trusted. It sends no change if the agent is already trusted, to avoid an audit record on every start and retry.
func isTrusted(ctx context.Context, daemon *client.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	id := setup.TrustedAgent.ID(setup.StandaloneName)
	list, err := daemon.Agents(ctx)
	for _, agent := range list.Agents {
		if agent.ID == id && agent.Trusted {
			return true
		}
	}
	if err == nil {
		_, err = daemon.TrustAgent(ctx, id, secret.TrustRequest{Trusted: true})
	}
	return err == nil
}
