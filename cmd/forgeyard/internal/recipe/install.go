// This file installs PostgreSQL or Redis from a recipe's folder, and applies later changes of its files or its image.

package recipe

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

// Installation has the arguments of `forgeyard recipe install`.
type Installation struct {
	Dir         string
	Application string
	KeysFile    string // KeysFile has the secrets of the backup. It may be "".
	SkipBackup  bool   // SkipBackup lets a running server be replaced without a backup.
	Patroni     bool   // Patroni lets the first installation of a database elsewhere create it in the fleet's Patroni.
	ReplaceURL  bool   // ReplaceURL lets the first installation replace a URL that the application has.
}

// serverFolder is what the folder of a PostgreSQL or Redis recipe describes.
type serverFolder struct {
	EnvironmentFile
	kind                      serverKind
	serviceFile, passwordFile string
}

func readServerFolder(dir string) (s serverFolder, err error) {
	var service model.Service
	if s.EnvironmentFile, err = readEnvironment(filepath.Join(dir, settingsTemplate)); err == nil {
		service, err = s.service()
	}
	if err != nil {
		return s, errFiles.Because("%v", err).Hinted("nothing was changed; correct that file, or name the recipe's folder with --dir")
	}
	s.kind, s.serviceFile, s.passwordFile = kindOf(service.Secrets), s.servicePath(), filepath.Join(dir, secretsDir, "password")
	if s.kind == (serverKind{}) {
		return s, errFiles.Because("%s has neither %s nor %s under secrets; nothing was changed", s.serviceFile, postgresKind.secret, redisKind.secret)
	}
	return s, nil
}

// installFacts is what an installation has observed. It also serves as the plan, once check has accepted it.
type installFacts struct {
	Installation
	serverFolder
	password                          string // from the folder, or ""
	url                               string // the new URL of a database elsewhere, or ""
	keys                              map[string]string
	server, application               model.Environment // the zero value if it does not exist
	serverSecrets, applicationSecrets []string
	wasInterrupted                    bool // whether an earlier run may have stored the URL, but not the password
}

// Install starts a data server, gives its URL to an application, and takes the first backup. It never changes a password that the fleet has.
func Install(ctx context.Context, f Fleet, in Installation) (Report, error) {
	i := installer{Fleet: f}
	err := operation.Operation[installFacts, installFacts]{
		Lock:    lockFolder(in.Dir),
		Observe: func(ctx context.Context) (installFacts, error) { return f.observeInstallation(ctx, in) },
		Plan:    func(facts installFacts) (installFacts, error) { return facts, facts.check() },
		Show:    func(plan installFacts) error { plan.show(f.Say); return nil },
		Steps:   func(plan installFacts) []operation.Step { i.installFacts = plan; return i.steps() },
	}.Run(ctx)
	return i.report, err
}

func (f Fleet) observeInstallation(ctx context.Context, in Installation) (facts installFacts, err error) {
	facts.Installation = in
	if facts.serverFolder, err = readServerFolder(in.Dir); err != nil {
		return facts, err
	}
	if facts.password, err = readPassword(facts.passwordFile); err != nil {
		return facts, err
	}
	facts.wasInterrupted = exists(facts.markerFile())
	if in.KeysFile != "" {
		if facts.keys, err = f.CLI.ReadVariables(ctx, in.KeysFile); err != nil {
			return facts, err
		}
	}
	if err := f.settle(ctx, facts.Name, in.Application); err != nil {
		return facts, err
	}
	found, err := f.read(ctx, facts.Name, in.Application)
	if err != nil {
		return facts, err
	}
	facts.server, facts.application = found[facts.Name], found[in.Application]
	if facts.serverSecrets, err = f.storedSecrets(ctx, facts.Name); err == nil {
		facts.applicationSecrets, err = f.storedSecrets(ctx, in.Application)
	}
	if err == nil && facts.External != nil && !in.Patroni && facts.needsURL() && facts.check() == nil {
		facts.url, err = f.readURL(ctx, facts)
	}
	return facts, err
}

func (p installFacts) script() string { return shellword.Argument(filepath.Join(p.Dir, "install.sh")) }

// markerFile exists from before the first installation stores the URL until it has stored the password.
func (p installFacts) markerFile() string { return filepath.Join(p.Dir, secretsDir, "storing-url") }

func (p installFacts) hasPassword() bool { return slices.Contains(p.serverSecrets, p.kind.secret) }

func (p installFacts) hasURL() bool { return slices.Contains(p.applicationSecrets, p.kind.variable) }

// backup returns the backup that the server will have. One that the file omits is kept.
func (p installFacts) backup() *model.Backup {
	if slices.Contains(p.removes, "backup") {
		return nil
	}
	return cmp.Or(p.Backup, p.server.Settings.Backup)
}

func (p installFacts) check() error {
	isFirst := p.createsDatabase() || p.External == nil && !p.hasPassword()
	switch used := p.application.Settings.Uses[redisKind.host]; {
	case p.Application == p.Name:
		return errFiles.Because("%s describes the application %s itself; nothing was changed", p.Path, p.Name)
	case p.application.Name == "":
		return errMisfit.Because("this fleet has no %s; nothing was changed", p.Application).
			Hinted("create it first, with forgeyard ship or forgeyard env set; see:\n  forgeyard env list")
	case p.kind == redisKind && used != "" && used != p.Name:
		return errMisfit.Because("%s already uses %s under the name redis; nothing was changed", p.Application, used)
	case p.External != nil && p.backup() == nil:
		return errFiles.Because("%s has no backup; nothing was changed", p.Path).Hinted("add one to that file")
	case isFirst && p.hasURL() && !p.ReplaceURL && !p.wasInterrupted:
		return errMisfit.Because("%s has a %s already, and would leave its data for an empty server; "+
			"nothing was changed", p.Application, p.kind.variable).
			Hinted("if that is intended, keep a copy of that URL, and repeat the command with --replace-url")
	case p.External != nil:
	case p.hasPassword() && !p.hasURL() && !envops.Uses(p.application, p.Name):
		return errMisfit.Because("%s is installed already, and %s has neither its %s nor an entry under uses; nothing was changed",
			p.Name, p.Application, p.kind.variable).
			Hinted("give that application a server of its own: write the recipe into another --dir, with another name and --port")
	case p.server.Live != nil && p.hasURL() && portOf(p.Listen) != portOf(p.server.Settings.Listen):
		return errMisfit.Because("%s has another port than %d, which the %s of %s names; nothing was changed",
			p.Path, portOf(p.server.Settings.Listen), p.kind.variable, p.Application).
			Hinted("put the port back. To change it, store the new URL in that secret, run the following, repeat the command, and restart the application:\n"+
				"  forgeyard env set %s", shellword.Argument(p.Path))
	case !p.hasPassword() && p.password == "":
		return errFiles.Because("%s is missing; nothing was changed", p.passwordFile).
			Hinted("write a new one:\n  %s", fmt.Sprintf(p.kind.update, p.Name, shellword.Argument(p.Dir)))
	case p.backup() == nil && p.KeysFile != "":
		return errFiles.Because("%s has no backup that could use %s; nothing was changed", p.Path, p.KeysFile).Hinted("fill in the lines at its end")
	case p.backup() == nil:
		return nil
	}
	for _, name := range without(p.backup().Secrets, p.serverSecrets) {
		if p.KeysFile == "" {
			return errFiles.Because("the backups need a password and the bucket's keys; nothing was changed").
				Hinted("name the file that has them, as in:\n  %s backup.env", p.script())
		} else if p.keys[name]+p.keys[model.ResticVariable(name)] == "" {
			return errFiles.Because("%s has no value for %s; nothing was changed", p.KeysFile, model.ResticVariable(name))
		}
	}
	return nil
}

func (p installFacts) show(say envops.Note) {
	if p.External != nil && p.url == "" && p.keys[p.External.URLSecret] != "" {
		say("%s has backups, so it keeps its stored URL; to replace that: "+
			"forgeyard secret set %s --env %[1]s --restart", p.Name, p.External.URLSecret)
	}
	if p.External == nil && !p.hasPassword() && p.hasURL() {
		say("replacing the secret %s of %s by the URL of %s", p.kind.variable, p.Application, p.Name)
	}
}

// installer runs the steps of an installation.
type installer struct {
	Fleet
	installFacts
	report Report
}

func (i *installer) steps() []operation.Step {
	i.report = Report{Environment: i.Name, Next: []Step{}}
	steps := operation.Steps{{Name: "store-settings", Target: i.Name, Do: func(ctx context.Context) error {
		return i.CLI.Run(ctx, "env", "set", "--", i.Path)
	}}}
	if i.External != nil {
		return append(steps, i.externalSteps()...)
	}
	// The server keeps the password of its first start. That secret is stored last, so an interrupted run stores both again.
	steps.AddIf(!i.hasPassword(), "store-url", i.Application, func(ctx context.Context) error {
		if err := atomicfile.Write(i.markerFile(), nil, 0o600); err != nil {
			return errFolder.Wrap(err, "%s cannot be written", i.markerFile())
		}
		return i.storeSecrets(ctx, i.Application, map[string]string{i.kind.variable: i.kind.url(i.Settings, i.kind.host, i.password)})
	})
	steps.AddIf(!i.hasPassword(), "store-password", i.Name, func(ctx context.Context) error {
		return i.storeSecrets(ctx, i.Name, map[string]string{i.kind.secret: i.password})
	})
	steps.AddIf(!i.hasPassword() || i.wasInterrupted, "remove-marker", i.Name, func(context.Context) error {
		return os.Remove(i.markerFile())
	})
	steps.AddIf(i.server.Live == nil, "choose-home", i.Name, i.chooseHome)
	backsUpFirst := i.server.Live != nil && i.backup() != nil && !i.SkipBackup
	steps.AddIf(backsUpFirst, "back-up-first", i.Name, i.backUpBeforeChange)
	steps.Add("ship", i.Name, func(ctx context.Context) error {
		i.Progress("%s: starting", i.Name)
		return i.CLI.Run(ctx, "ship", i.Name, "--service", i.serviceFile, "--commit", "none")
	})
	steps.AddIf(i.backup() != nil && (i.KeysFile != "" || lastBackup(i.server) == nil), "back-up", i.Name, i.backUp)
	steps.AddIf(i.kind == redisKind, "edit-file", i.Application, i.editApplicationFile)
	steps.AddIf(i.kind == redisKind, "add-use", i.Application, i.addUse)
	steps.AddIf(i.kind == redisKind, "resolve-name", i.Application, i.resolveName)
	steps.AddIf(i.kind == redisKind, "pass-url", i.Application, i.passURL)
	steps.Add("report", i.Name, i.conclude)
	return steps
}

// chooseHome puts a new server beside its application. It does not leave that to the coordinator, which cannot know
// the application yet.
func (i *installer) chooseHome(ctx context.Context) error {
	e, err := i.ops().Read(ctx, i.Name)
	if host := homeOfNewServer(e, i.application); err == nil && host != "" {
		return i.ops().SetHome(ctx, i.Name, model.HomeRequest{Host: host})
	}
	return err
}

// homeOfNewServer returns the host on which a server is to run, or "" if there is nothing to choose.
func homeOfNewServer(server, application model.Environment) (home string) {
	runs := slices.ContainsFunc(server.Hosts, func(h model.HostStatus) bool { return h.Version != "" })
	if len(server.Hosts) < 2 || runs || homeOf(server) != "" || server.Settings.HomeIsOff() {
		return ""
	}
	for _, h := range server.Hosts {
		switch {
		case !envops.IsAvailable(h):
		case envops.Host(application, h.Name).Present:
			return h.Name
		case home == "":
			home = h.Name
		}
	}
	return home
}

// backUpBeforeChange takes a backup if the server is about to get other files, other settings or a newer image.
func (i *installer) backUpBeforeChange(ctx context.Context) error {
	version, err := i.CLI.Release(ctx, i.Name, i.serviceFile)
	if err != nil {
		return err
	}
	e, err := i.ops().Read(ctx, i.Name)
	if err != nil || version == e.Live.Version && !e.Changed {
		return err
	}
	if err := i.backUp(ctx); err != nil && ctx.Err() == nil {
		return errStopped.Because("%s keeps its version, because it could not be backed up first: %s", i.Name, cause(err)).
			Hinted("correct the cause, and repeat the command. If the change itself repairs the backup, go without one:\n  %s --skip-backup", i.script())
	}
	i.report.tell(i.Name + " was backed up before this change")
	return ctx.Err()
}

func (i *installer) backUp(ctx context.Context) error {
	i.Progress("%s: backing up", i.Name)
	if err := i.ops().AwaitCommands(ctx, i.Name); err != nil {
		return err
	}
	args := []string{"env", "backup", i.Name}
	if i.KeysFile != "" {
		args = append(args, "--init", "--secrets", i.KeysFile)
	} else if lastBackup(i.server) == nil {
		args = append(args, "--init")
	}
	return i.CLI.Run(ctx, args...)
}

// usedAs returns the name under which the application uses the server, or is to use it.
func (p installFacts) usedAs() string {
	uses := p.application.Settings.Uses
	if host := hostsByKind(uses, map[string]serverKind{p.Name: p.kind})[p.kind]; host != "" && p.External != nil {
		return host
	}
	host := p.kind.host
	for n := 1; p.External != nil && uses[host] != ""; n++ { // With Patroni, db is its HAProxy.
		host = strings.TrimSuffix(fmt.Sprint("database-", n), "-1")
	}
	return host
}

// editApplicationFile adds the server to the application's file, because ship --settings would otherwise remove that
// entry again.
func (i *installer) editApplicationFile(context.Context) error {
	entry := i.usedAs() + ": " + i.Name
	switch files := FindNeighbours(".", filepath.Join(i.Dir, "..")).named(i.Application); {
	case len(files) == 1 && files[0].Uses[i.usedAs()] == i.Name:
	case len(files) == 1 && files[0].addUse(i.usedAs(), i.Name):
		i.report.tell(fmt.Sprintf("%s now has %s under uses. Commit it, because ship --settings with an older file removes that entry", files[0].Path, entry))
	default:
		i.report.tell(fmt.Sprintf("Add %s under uses in the file of %s, because ship --settings removes an entry that the file lacks", entry, i.Application))
	}
	return nil
}

// addUse edits the stored settings, because the file may be older.
func (i *installer) addUse(ctx context.Context) error {
	e, err := i.ops().Read(ctx, i.Application)
	if err != nil || e.Settings.Uses[i.usedAs()] != "" {
		return err
	}
	settings := withUse(e.Settings, i.usedAs(), i.Name)
	_, err = envops.Ask(ctx, func(ctx context.Context) (model.Environment, error) {
		return i.API.ChangeEnvironment(ctx, model.SettingsChange{Settings: settings, Expect: &e.SettingsDigest})
	})
	return err
}

// resolveName deploys the application's new settings. The name redis must resolve before a process gets the URL.
func (i *installer) resolveName(ctx context.Context) error {
	variables, err := i.variables(ctx, i.Application)
	if err != nil || !envops.IsStarted(i.application) || slices.Contains(variables, "REDIS_HOST") {
		return err
	}
	i.Progress("%s: deploying with the name redis", i.Application)
	return i.CLI.Run(ctx, "env", "deploy", i.Application, "--wait-for-watch")
}

// firewallPatience is how long a host may need to notice a new rule of its firewall.
const firewallPatience = 10 * time.Second

// passURL refuses while a firewall blocks Redis, because the application would then fail its visitors.
func (i *installer) passURL(ctx context.Context) error {
	err := envops.Until(ctx, firewallPatience, time.Second, func() (final bool, err error) {
		e, err := i.ops().Read(ctx, i.Application)
		if warning, blocked := envops.BlockedUse(e); blocked {
			return false, errStopped.Because("%s", warning).
				Hinted("%s has not got %s yet. Add the rule, and then run:\n  %s", i.Application, redisKind.variable, i.script())
		}
		return true, err
	})
	if err != nil {
		return err
	}
	return i.CLI.Run(ctx, "env", "var", "set", i.Application, "--stored-secret", redisKind.variable)
}

func (i *installer) conclude(ctx context.Context) error {
	e, err := i.ops().Read(ctx, i.Name)
	if err != nil {
		return err
	}
	backup := "has no backup"
	if last := lastBackup(e); last != nil {
		backup = "has the snapshot " + last.Summary()
	}
	i.report.Version = e.Live.Version
	i.report.Result = fmt.Sprintf("%s runs version %s, and %s.", i.Name, e.Live.Version, backup)
	if i.hasURL() || !i.hasPassword() { // Only the first installation stores it.
		i.report.Result += fmt.Sprintf(" Its URL is the secret %s of %s.", i.kind.variable, i.Application)
	}
	return nil
}
