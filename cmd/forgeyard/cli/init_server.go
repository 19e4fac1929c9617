// This file is forgeyard init --server, which makes this machine a whole fleet.

package cli

import (
	"context"
	"net"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/deliverycmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/ospackage"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

const (
	serverStore = "file:///var/lib/forgeyard-store"
	serverLabel = "env=production"
)

// gap is a feature that a server still lacks for production, with the command that adds it.
type gap struct {
	What    string `json:"what"`
	Command string `json:"command"`
}

type serverDocument struct {
	initDocument
	Missing []gap      `json:"missing"`
	Ports   []openPort `json:"ports"`
	Console string     `json:"console,omitempty"` // Console is the URL of the console's public name, if it has one.
	// Firewall lists the commands that add the rules which ufw lacks.
	Firewall []string `json:"firewall,omitempty"`
}

// openPort is a port on which a server listens on all network interfaces.
type openPort struct {
	Port    string `json:"port"`
	Purpose string `json:"purpose"`
}

// openPorts returns the ports that are reachable from the internet unless a firewall blocks them. It omits listeners that
// are bound to loopback or to a single address.
func openPorts(settings config.Config) []openPort {
	ports := []openPort{{"80,443/tcp", "visitors, once an environment has a domain; a firewall must admit these"}}
	add := func(listen, protocols, purpose string) {
		if host, port, err := net.SplitHostPort(listen); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
			ports = append(ports, openPort{port + protocols, purpose})
		}
	}
	api := "the API and the console, for colleagues and CI; they need a token or a certificate"
	if settings.Console.Name != "" {
		api = "the API with a token or a certificate; colleagues and CI do not need this port"
	}
	add(settings.HTTP.Listen, "/tcp", api)
	add(settings.Cluster.Listen, "/tcp+udp", "further daemons; they need a certificate of this fleet")
	add(settings.Agents.Listen, "/udp", "further hosts and agents; they need a certificate of this fleet")
	return ports
}

// dockerWarning is the warning shown on a server whose only container runtime is Docker.
const dockerWarning = "Docker runs the services here, because it is installed already. Unlike Podman, it gives an environment no user " +
	"namespace, so treat whoever may deploy an image as root on this server"

// initServer sets this machine up as a complete fleet. It is idempotent, because each step does only what is still missing.
func (a *app) initServer(ctx context.Context, f setup.Init, name string) error {
	if err := a.ensureSudo(ctx); err != nil {
		return err
	}
	if err := installer.CheckServer(ctx, f.Dir, name, a.Note); err != nil {
		return err
	}
	written, err := a.writeServer(ctx, f)
	if err != nil {
		return err
	}
	fleet := fleetApp{app: a, dir: f.Dir, jobWait: time.Hour}
	in, _, err := fleet.open(nil)
	if err != nil {
		return err
	}
	a.rememberFleet(f.Dir)
	if _, err := fleet.changing(in).ApplyAll(ctx, setup.Fleet{}); err != nil {
		return err
	}
	if err := installer.RetainPrograms(ctx, in); err != nil {
		return err
	}
	if err := installer.LabelIfBare(ctx, in, name, []string{serverLabel}); err != nil {
		return err
	}
	if f.Console != "" {
		if err := a.awaitConsole(ctx, in.Folder, f.Console); err != nil {
			return err
		}
	}
	if f.ChatURL != "" {
		if err := a.testChat(ctx, in.Folder); err != nil {
			return err
		}
	}
	if err := fleet.checkLeftOut(); err != nil {
		return err
	}
	settings, err := setup.Settings(in.Folder)
	if err != nil {
		return err
	}
	installed := func(program string) bool { _, err := exec.LookPath(program); return err == nil }
	doc := serverDocument{
		initDocument: initDocument{APIVersion: shell.APIVersion, Kind: "Setup", Result: written},
		Missing:      gaps(name, settings, in.Folder.Backup().HasRecoveryFile(), installed),
		Ports:        openPorts(settings),
		Firewall:     in.Folder.MissingUfwRules(ctx),
	}
	if settings.Console.Name != "" {
		doc.Console = "https://" + settings.Console.Name
	}
	if installed("docker") && !installed("podman") {
		doc.Warnings = append(doc.Warnings, dockerWarning)
	}
	for i := range doc.Missing {
		doc.Missing[i].Command = a.Advice(doc.Missing[i].Command)
	}
	if load := a.LoadVariables(f.Dir); load != "" {
		doc.Warnings = append(doc.Warnings, "this shell does not call this server's fleet until you run: "+load)
	}
	return a.Print(shell.Result{Doc: doc, Names: []string{"cluster/" + written.Cluster.String()}, Draw: func(p *shell.Painter) { doc.draw(p, name) }})
}

func (a *app) writeServer(ctx context.Context, f setup.Init) (written setup.Result, err error) {
	if !setup.HasSettings(f.Dir) {
		if f.CAS == "" {
			f.CAS = serverStore
		}
		if f.Database.Admin+f.Database.Owner == "" {
			f.Database.Admin = setup.LocalPostgres
		}
		a.Note("preparing the database and the folder %s", f.Dir)
	}
	f.Amend = true
	err = a.withAdmin(ctx, &f.Database, func() error { written, err = f.Write(ctx); return err })
	written.Waiting = []string{} // Do not list the machines as waiting, because this command installs them next.
	written.Warnings = slices.DeleteFunc(written.Warnings, func(w string) bool { return w == setup.FewDaemonsWarning })
	return written, setupError(err)
}

// withAdmin calls `do` with d.Admin set to the URL of a PostgreSQL administrator. If d.Admin is
// setup.LocalPostgres, it creates a temporary administrator on the local server, and drops it afterwards.
func (a *app) withAdmin(ctx context.Context, d *setup.Database, do func() error) error {
	if d.Admin != setup.LocalPostgres {
		return do()
	}
	if err := a.ensureSudo(ctx); err != nil {
		return err
	}
	url, drop, err := setup.BorrowLocalAdmin(ctx)
	if err != nil {
		return err
	}
	d.Admin = url
	err = do()
	if left := drop(); left != nil {
		a.Note("warning: %v", left)
	}
	return err
}

// ensureSudo makes sudo ask for the user's password now. sudo caches it for the later steps, which cannot prompt.
func (a *app) ensureSudo(ctx context.Context) error {
	if os.Geteuid() == 0 || setup.AsUser(ctx, "root", "true").Run() == nil {
		return nil
	}
	if a.IO.InTTY && !a.NoInput {
		ask := exec.CommandContext(ctx, "sudo", "--validate")
		ask.Stdin, ask.Stderr = a.IO.In, a.IO.Err
		if ask.Run() == nil {
			return nil
		}
	}
	return &shell.Refusal{Message: "this command needs root, and sudo has not granted it", Hint: "run it as root, or as a user who may use sudo"}
}

// testChat sends a test notification through this folder's fleet, even if the shell's variables select another fleet.
func (a *app) testChat(ctx context.Context, folder setup.Fleet) error {
	api, err := installer.Connect(folder, folder.Hosts)
	if err != nil {
		return err
	}
	defer api.Close()
	ctx, cancel := context.WithTimeout(ctx, 3*a.Timeout)
	defer cancel()
	if err := deliverycmd.TestReceivers(ctx, api, "repeat the command with the right --chat-url"); err != nil {
		return err
	}
	a.Note("the chat has accepted a test message")
	return nil
}

func gaps(name string, settings config.Config, backedUp bool, installed func(program string) bool) []gap {
	missing, again := []gap{}, "forgeyard init --server "+name
	add := func(present bool, what, command string) {
		if !present {
			missing = append(missing, gap{what, command})
		}
	}
	add(installed("podman") || installed("docker"), "Podman, which runs images", ospackage.Local().Install(ospackage.Podman))
	add(settings.ACME.Directory != "", "an account for certificates", again+" --acme-email ADDRESS")
	add(installed("restic"), "restic, which takes backups", ospackage.Local().Install(ospackage.Restic))
	add(backedUp, "backups", "forgeyard fleet backup --init REPOSITORY --secrets FILE --recovery-file FILE")
	add(len(settings.Notify.Receivers) > 0, "a chat for alarms", again+" --chat-url URL")
	add(!settings.Notify.Heartbeat.IsZero(), "a heartbeat, so that a monitor notices a dead server", again+" --heartbeat-url URL")
	add(settings.Console.Name != "", "an address that browsers trust, for colleagues and CI", again+consoleFlags(name, settings))
	return missing
}

func (d serverDocument) draw(p *shell.Painter, name string) {
	for _, w := range d.Warnings {
		p.Prose("warning: %s", w)
	}
	p.Line("open to the world, unless a firewall closes them:")
	for _, port := range d.Ports {
		p.Line("  %-12s  %s", port.Port, port.Purpose)
	}
	drawUfwRules(p, d.Firewall)
	if d.Console != "" {
		p.Line("to let a colleague in at %s:", d.Console)
		p.Line("  forgeyard token create NAME --developer PROJECT --out NAME.token")
	}
	if len(d.Missing) > 0 {
		p.Line("still missing for production:")
	}
	for _, g := range d.Missing {
		p.Line("  %s:", g.What)
		p.Line("    %s", g.Command)
	}
	p.Line("to deploy an application:")
	p.Line("  forgeyard ship PROJECT/production --image IMAGE --domain DOMAIN")
	p.Prose("%s: %s runs Forgeyard. Its keys and settings are in %s; keep that folder private.", p.Good("ready"), name, d.Dir)
}

func drawUfwRules(p *shell.Painter, commands []string) {
	if len(commands) > 0 {
		p.Prose("%s ufw blocks the containers; this lets them through, and opens nothing to other machines:", p.Warn("firewall:"))
	}
	for _, command := range commands {
		p.Line("  %s", command)
	}
}
