// This file implements forgeyard env replicate.

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/replicate"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
	"github.com/forgeyard/forgeyard/transport/units"
)

type replicationPlanDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	replicate.Plan
}

type replicationDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	replicate.Result
}

// replication holds the flags of forgeyard env replicate.
type replication struct {
	fleetApp
	replicate.Options
	yes, dryRun bool
}

func (a *app) envReplicateCommand() *cobra.Command {
	r := &replication{fleetApp: fleetApp{app: a}}
	c := &cobra.Command{
		Use: "replicate ENV", Short: "Move a PostgreSQL into Patroni, or to a managed server",
		Long: "Copy the database of the recipe's PostgreSQL to a server with failover, and give each application " +
			"that uses it the new URL. It rehearses the copy while the site serves, and shows the maintenance page " +
			"only for the real one. ENV keeps its name and its backups, and becomes an external database. " +
			"Repeat an interrupted command to finish it.",
		Example: "  forgeyard env replicate db/production\n" +
			"  forgeyard env replicate db/production \\\n" +
			"      --postgres postgres://admin:PASSWORD@db.example.org/postgres",
		Args: shell.Args(1, 1, "ENV"),
		RunE: func(c *cobra.Command, given []string) error {
			r.Environment = given[0]
			if err := service.CheckName(r.Environment); err != nil {
				return err
			}
			return r.run(c.Context())
		},
	}
	f := c.Flags()
	f.StringVar(&r.AdminURL, "postgres", "", "`URL` of a managed server's user with CREATEROLE and CREATEDB, "+
		"which is not stored (default $"+adminURLVariable+", or else the fleet's Patroni)")
	f.StringVar(&r.AuthorityFile, "authority", "", "`file` with the authority of that server's certificate")
	f.StringVar(&r.AppOptions, "app-options", "", "`options` for the applications' URL, such as sslmode=verify-full")
	f.StringVar(&r.Name, "name", "", "`name` of the new role and database (default: the old database's, "+
		"or the application's project)")
	f.StringVar(&r.Database, "database", "", "`name` of the database to move, leaving the old server's others behind")
	f.StringVar(&r.Version, "version", "", "the `release` of ENV whose image can back up a newer server")
	f.BoolVar(&r.WithoutRoles, "without-roles", false, "leave out the rights of other roles")
	f.BoolVar(&r.AllowOlderServer, "allow-older-server", false, "accept a server of an older major version")
	f.BoolVar(&r.AllowOtherCollation, "allow-other-collation", false, "accept a server that sorts text differently")
	f.StringVar(&r.dir, "dir", "", "the `folder` of a fleet with Patroni (default: as for the fleet commands)")
	f.BoolVar(&r.dryRun, "dry-run", false, "only check, and show the plan")
	f.BoolVarP(&r.yes, "yes", "y", false, "do not ask")
	return c
}

func (r *replication) run(ctx context.Context) error {
	// The operation waits out an outage, so first make sure that a daemon answers at all.
	status, err := shell.Call(ctx, r.App, (*client.Client).ClusterStatus)
	if err != nil {
		return err
	}
	api, err := r.Client(ctx)
	if err != nil {
		return err
	}
	c := replicate.Command{
		Options: r.Options, API: api, Note: r.Note, Progress: func(string, ...any) {}, Confirm: r.confirmPlan,
		Exec: r.exec,
	}
	if r.IO.OutTTY && !r.Structured() {
		c.Progress = r.Note
	}
	if c.AdminURL = cmp.Or(c.AdminURL, r.IO.Getenv(adminURLVariable)); c.AdminURL == "" {
		unlock, err := r.usePatroni(ctx, &c, status.ClusterID.String())
		if err != nil {
			return err
		}
		defer unlock()
	}
	if r.dryRun {
		plan, err := c.Decide(ctx)
		if err != nil {
			return err
		}
		return r.print(replicationPlanDocument{shell.APIVersion, "ReplicationPlan", plan}, plan.Lines())
	}
	result, err := c.Run(ctx)
	if result.Environment != "" && ctx.Err() == nil {
		r.backUpFleet(ctx, api)
	}
	if err != nil {
		return err
	}
	return r.print(replicationDocument{shell.APIVersion, "Replication", result}, describeReplication(result))
}

// exec runs one of the command's scripts. Their own words explain a failure.
func (r *replication) exec(ctx context.Context, environment, input string, argv ...string) (string, error) {
	out, err := subcommands{r.app}.execWithin(ctx, "24h", environment, input, argv)
	const notFound = 127 // A host reports that as a shell would.
	exit, _ := errors.AsType[exitError](err)
	switch complaint := strings.Join(strings.Fields(exit.complaint), " "); {
	case exit.code == notFound:
		return "", fmt.Errorf("%w: %s", replicate.ErrNoProgram, cmp.Or(complaint, exit.program))
	case complaint != "":
		return "", errors.New(complaint)
	}
	return out, err
}

func (r *replication) confirmPlan(ctx context.Context, p replicate.Plan) error {
	question := "Move " + p.Environment + "?"
	switch {
	case p.Switched && len(p.Secrets) == 0: // The site may be closed, and nothing is left to decide.
		r.Note("%s", p.Lines()[0])
		return nil
	case p.Switched:
		question = "Replace the URLs?"
	}
	return r.confirm(ctx, r.yes, strings.Join(p.Lines(), "\n"), question)
}

// usePatroni makes the fleet's Patroni the new server, and keeps the fleet commands from restarting it meanwhile.
func (r *replication) usePatroni(ctx context.Context, c *replicate.Command, cluster string) (unlock func(), err error) {
	if r.dir, err = r.ChooseFolder(r.dir); err != nil {
		return nil, err
	}
	noServer := shell.Usagef("name a managed one with --postgres, or first run: forgeyard fleet grow --help",
		"the folder %s has no Patroni, so there is no server to move to", r.dir)
	if !shell.IsFolder(r.dir) {
		return nil, noServer
	}
	in, _, err := r.open(nil)
	if err != nil {
		return nil, err
	}
	patroni, exists := in.Folder.Patroni()
	if !exists {
		return nil, noServer
	}
	text, _ := textfile.Read(filepath.Join(in.Folder.Dir, "admin", pki.CAFile)) // An unreadable file fails to parse.
	if authorities, err := pki.ParseAuthorities(text); err != nil || authorities.Cluster().String() != cluster {
		return nil, shell.Usagef("name its folder with --dir",
			"%s is not the folder of the fleet at %s", r.dir, strings.Join(r.EndpointNames(), ", "))
	}
	if c.AdminURL, err = patroni.AdminURL(); err != nil {
		return nil, err
	}
	backups := installer.Backups{Fleet: in}
	c.Patroni = backedUpPatroni{patroni, backups}
	if r.dryRun {
		return func() {}, nil
	}
	if unlock, err = in.Lock(ctx); err != nil {
		return nil, err
	}
	if err := backups.CheckFolder(ctx); err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// backedUpPatroni implements replicate.Patroni. A role's password is in the fleet's backup before anything uses it.
type backedUpPatroni struct {
	setup.Patroni
	backups installer.Backups
}

func (p backedUpPatroni) Login(ctx context.Context, name string) (string, error) {
	password, err := p.Patroni.Login(name)
	if err != nil {
		return "", err
	}
	return password, p.backups.StoreFolder(ctx)
}

// backUpFleet asks for a backup of the fleet, because a recovery from the last one would bring the old server back.
func (r *replication) backUpFleet(ctx context.Context, api *client.Client) {
	state, err := shell.Call(ctx, r.App, (*client.Client).FleetBackup)
	if err == nil && state.Repository != "" {
		if _, err := api.RequestFleetBackup(ctx, model.FleetBackupRequest{}); err != nil {
			r.Note("warning: the fleet's backup lacks the new database: %v; run: forgeyard fleet backup", err)
		}
	}
}

func describeReplication(r replicate.Result) (lines []string) {
	if len(r.Edited) > 0 {
		lines = append(lines, "commit the changes in "+strings.Join(r.Edited, " and "))
	}
	lines = append(append(lines, r.Unedited...), r.Spread.Lines()...)
	for _, aside := range r.SetAside {
		lines = append(lines, "the old server's files ("+units.Bytes(aside.Bytes)+") are set aside; to delete them, "+
			"run on "+aside.Host+": sudo rm -r "+render.Path(aside.Path))
	}
	result := r.Environment + " is now the database " + r.Name + " on " + cmp.Or(r.Server, "the new server")
	if r.Closed > 0 {
		result += "; the site was closed for " + time.Duration(r.Closed).Round(100*time.Millisecond).String()
	}
	if r.Snapshot != nil {
		result += "; its snapshot " + r.Snapshot.ID + " has passed a drill"
	}
	return append(lines, result)
}

func (r *replication) print(doc any, lines []string) error {
	names := []string{"environment/" + r.Environment}
	return r.Print(shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
		for _, line := range lines {
			p.Prose("%s", r.Advice(line))
		}
	}})
}
