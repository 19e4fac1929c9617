// This file implements `forgeyard init`, which sets up the database, the certificate authority and a folder for each machine.

package cli

import (
	"cmp"
	"errors"
	"net/mail"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// These environment variables are an alternative to passing secret URLs as flags, which would expose
// them in the process list and the shell's history.
const (
	adminURLVariable     = "FORGEYARD_INIT_POSTGRES"
	chatURLVariable      = "FORGEYARD_INIT_CHAT_URL"
	heartbeatURLVariable = "FORGEYARD_INIT_HEARTBEAT_URL"
)

const acmeDirectoryVariable = "FORGEYARD_INIT_ACME_DIRECTORY"

func databaseFlags(f *pflag.FlagSet, d *setup.Database) {
	f.StringVar(&d.Admin, "postgres", "", "`URL` of a PostgreSQL user with CREATEROLE and CREATEDB, which is not stored, "+
		"or "+setup.LocalPostgres+" for this machine's PostgreSQL (default $"+adminURLVariable+")")
	f.StringVar(&d.Name, "database", "forgeyard", "`name` of the database to create")
	f.StringVar(&d.Owner, "postgres-owner", "", "`URL` of forgeyard_owner, when the roles exist")
	f.StringVar(&d.App, "postgres-app", "", "`URL` of forgeyard_app, when the roles exist")
}

func (a *app) checkDatabaseFlags(d *setup.Database) error {
	d.Admin = strings.TrimSpace(cmp.Or(d.Admin, a.IO.Getenv(adminURLVariable)))
	normalizeURLs(&d.Admin, &d.Owner, &d.App)
	if (d.Owner == "") != (d.App == "") {
		return shell.Usagef("give both", "--postgres-owner and --postgres-app must be given together")
	}
	return nil
}

// normalizeURLs rewrites the connection strings that our driver would not take as they are. It leaves an invalid one
// to the step that first uses it, whose error says which one it is.
func normalizeURLs(urls ...*string) {
	for _, text := range urls {
		if plain, err := pgurl.Normalize(*text); err == nil {
			*text = plain
		}
	}
}

func setupError(err error) error {
	if errors.Is(err, setup.ErrNoDatabase) {
		return shell.Usagef("for example --postgres postgres://admin:PASSWORD@db.example.org/postgres", "--postgres is needed the first time")
	}
	return err
}

type initDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	setup.Result
}

func (a *app) initCommand() *cobra.Command {
	var f setup.Init
	var printSQL bool
	var server string
	c := &cobra.Command{
		Use: "init", Short: "Install one server, or prepare a fleet of several machines", Args: shell.NoArguments,
		Long: "With --server, make this machine a whole fleet, with its own PostgreSQL and a local artifact store, and remember it for your later commands. " +
			"That needs root or sudo. Repeat it to add an --acme-email, a --console, a --chat-url or a --heartbeat-url.\n\n" +
			"With --daemon, create the database roles and the database, the cluster's authority, and the folder that describes the fleet. " +
			"Install it on the machines with forgeyard fleet apply. Running init again replaces no key, password or setting; give more machines to add them.",
		Example: "  forgeyard init --server server.example.org --acme-email ops@example.org\n" +
			"  forgeyard init --daemon 10.0.0.11,10.0.0.12,10.0.0.13 --agent 10.0.0.21 \\\n" +
			"      --postgres postgres://admin:PASSWORD@db.example.org/postgres \\\n      --cas s3://bucket/forgeyard",
		PreRun: func(c *cobra.Command, _ []string) {
			server = strings.ToLower(strings.TrimSuffix(strings.TrimSpace(server), "."))
			if server != "" && !c.Flags().Changed("out") {
				f.Dir = a.serverFolder(server)
			}
			a.WorkOn(filepath.Clean(f.Dir))
		},
		RunE: func(c *cobra.Command, _ []string) (err error) {
			shown, isServer := filepath.Clean(f.Dir), c.Flags().Changed("server")
			if isServer {
				if printSQL || f.Adopt || len(f.Hosts)+len(f.Agents)+len(f.DeployHosts) > 0 {
					return shell.Usagef("add further machines afterwards, with forgeyard fleet add",
						"--server cannot be combined with --daemon, --agent, --deploy-host, --adopt or --print-sql")
				}
				f.Hosts, f.DeployHosts = []string{server}, []string{server}
			}
			if err := a.checkInit(&f); err != nil {
				return err
			}
			if err := a.checkConsoleFlag(c.Context(), &f); err != nil {
				return err
			}
			if c.Flags().Changed("name") {
				if err := f.CheckName(); err != nil {
					return err
				}
			}
			if isServer {
				return a.initServer(c.Context(), f, f.Hosts[0])
			}
			if printSQL {
				text, err := f.Database.SQL(f.Dir)
				if err != nil {
					return setupError(err)
				}
				doc := map[string]string{"apiVersion": shell.APIVersion, "kind": "SetupSQL", "text": text}
				return a.Print(shell.Result{Doc: doc, Names: []string{"sql/setup"}, Draw: func(p *shell.Painter) { p.WriteString(text) }})
			}
			if len(f.Hosts) == 0 {
				return shell.Usagef("for one server, give --server NAME; to try it without root, use: forgeyard standalone",
					"--daemon is needed: the addresses of the daemons, usually three")
			}
			var written setup.Result
			err = a.withAdmin(c.Context(), &f.Database, func() error { written, err = f.Write(c.Context()); return err })
			if err != nil {
				return setupError(err)
			}
			for _, warning := range installer.BucketWarnings(c.Context(), f.CAS, a.IO.Getenv) {
				a.Note("warning: %s", warning)
			}
			doc := initDocument{APIVersion: shell.APIVersion, Kind: "Setup", Result: written}
			onlyServices := len(f.Agents) == 0 && len(f.DeployHosts) > 0
			return a.Print(shell.Result{
				Doc: doc, Names: []string{"cluster/" + written.Cluster.String()}, Draw: func(p *shell.Painter) { a.drawInit(p, written, shown, onlyServices) },
			})
		},
	}
	flags := c.Flags()
	flags.StringVar(&server, "server", "", "install everything on this machine, whose DNS `name` this is")
	flags.StringSliceVar(&f.Hosts, "daemon", nil, "`address` or name of a daemon's machine, without a port; repeat it or use commas. --host is its older name")
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "host" {
			name = "daemon"
		}
		return pflag.NormalizedName(name)
	})
	flags.StringSliceVar(&f.Agents, "agent", nil, "`address` or name of an agent's machine")
	flags.StringSliceVar(&f.DeployHosts, "deploy-host", nil, "`address` or name of a machine that runs your services")
	databaseFlags(flags, &f.Database)
	flags.StringVar(&f.CAS, "cas", "", "`URL` of the artifact store that all daemons share: s3://bucket/dir or file:///directory")
	flags.StringVar(&f.ACMEEmail, "acme-email", "", "get the certificates of domains from Let's Encrypt with this mail `address`, and accept its terms")
	flags.StringVar(&f.ACMEDirectory, "acme-directory", "", "`URL` of another ACME authority's directory (default $"+acmeDirectoryVariable+")")
	flags.StringVar(&f.Console, "console", "", "serve the console and the API at https://`NAME`, with an automatic certificate; it may be the server's name")
	flags.StringVar(&f.ChatURL, "chat-url", "",
		"`URL` of an incoming webhook of Slack, Mattermost or Discord, for notifications (default $"+chatURLVariable+")")
	flags.StringVar(&f.HeartbeatURL, "heartbeat-url", "", "`URL` that the fleet calls each minute while it works (default $"+heartbeatURLVariable+")")
	flags.StringVar(&f.Dir, "out", shell.DefaultFolder, "`directory` to write")
	flags.StringVar(&f.Name, "name", "forgeyard", "name of the cluster")
	flags.StringVar(&f.Binary, "binary", "", "`file` with the Linux binary for the machines (default: this one)")
	flags.BoolVar(&f.Adopt, "adopt", false, "take over the database of a stopped standalone daemon")
	flags.BoolVar(&printSQL, "print-sql", false, "print the statements for a DBA and stop")
	a.backUpFolderAfter(c, "out", ".")
	return c
}

// checkInit validates the options before anything is written, and completes the paths.
func (a *app) checkInit(f *setup.Init) (err error) {
	if err := a.checkDatabaseFlags(&f.Database); err != nil {
		return err
	}
	for _, hosts := range [][]string{f.Hosts, f.Agents, f.DeployHosts} {
		if err := setup.CheckHosts(hosts); err != nil {
			return shell.Usagef("give each name or address once, without user, scheme or port", "%s", err.Error())
		}
	}
	if _, err := config.Load(config.Options{Flags: map[string]string{"cas.url": f.CAS, "cluster.name": f.Name}}); err != nil {
		return err
	}
	if address, err := mail.ParseAddress(f.ACMEEmail); f.ACMEEmail != "" && (err != nil || address.Address != f.ACMEEmail) {
		return shell.Usagef("for example --acme-email ops@example.org", "--acme-email: %q is not a mail address", f.ACMEEmail)
	}
	f.ChatURL = strings.TrimSpace(cmp.Or(f.ChatURL, a.IO.Getenv(chatURLVariable)))
	f.HeartbeatURL = strings.TrimSpace(cmp.Or(f.HeartbeatURL, a.IO.Getenv(heartbeatURLVariable)))
	f.ACMEDirectory = strings.TrimSpace(cmp.Or(f.ACMEDirectory, a.IO.Getenv(acmeDirectoryVariable)))
	if err := checkSecretURL("--acme-directory", f.ACMEDirectory); err != nil {
		return err
	}
	if err := checkSecretURL("--chat-url", f.ChatURL); err != nil {
		return err
	}
	if err := checkSecretURL("--heartbeat-url", f.HeartbeatURL); err != nil {
		return err
	}
	switch {
	case f.Binary != "":
		if _, err := os.Stat(f.Binary); err != nil {
			return shell.Usagef("give the binary from a Linux archive", "--binary: %s", err.Error())
		}
	case runtime.GOOS != "linux":
		return shell.Usagef("give the binary from a Linux archive", "--binary is needed: this program does not run on the fleet's machines")
	default:
		if f.Binary, err = os.Executable(); err != nil {
			return err
		}
	}
	f.Dir, err = filepath.Abs(f.Dir)
	return err
}

// checkSecretURL checks the value of an optional flag. The error does not quote the value.
func checkSecretURL(flag, value string) error {
	u, err := url.Parse(value)
	isWeb := err == nil && u.Host != "" && slices.Contains([]string{"http", "https"}, u.Scheme)
	if value != "" && !isWeb {
		return shell.Usagef("copy the whole URL, and put it in quotes", "%s must be an http:// or https:// URL", flag)
	}
	return nil
}

func (a *app) drawInit(p *shell.Painter, r setup.Result, dir string, onlyServices bool) {
	for _, w := range r.Warnings {
		p.Prose("warning: %s", w)
	}
	p.Line("cluster %s: the database is ready", r.Cluster.String())
	p.Line("  %s/fleet.yaml    the machines", dir)
	p.Line("  %s/settings.ron  the daemons' settings", dir)
	p.Line("  %s/pki           the authority; keep it private", dir)
	if _, err := os.Stat(setup.Fleet{Dir: r.Dir}.SecretKeys().File()); err == nil {
		p.Line("  %s/secret.keys   the key of stored secrets", dir)
	}
	p.Line("  %s/ci.token      submits and reads runs for 12 hours", dir)
	if len(r.Waiting) > 0 {
		p.Prose("not members yet: %s", strings.Join(r.Waiting, ", "))
	}
	p.Line("next:")
	p.Line("  %s", a.Advice("forgeyard fleet apply"))
	p.Line("  . %s/env", render.Path(dir))
	if onlyServices { // A fleet that only runs services has no agent to run jobs.
		p.Line("  forgeyard host list")
	} else {
		p.Line("  forgeyard run exec -- uname -a")
	}
	p.Prose("Then back up the fleet with this folder; see: forgeyard fleet backup --help")
}
