// This file decides which fleet a command talks to. It collects candidates from flags, environment
// variables and fleet folders, and package fleetchoice picks one.

package shell

import (
	"cmp"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/fleetchoice"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// DefaultFolder is the name of a fleet's folder in the working directory.
const DefaultFolder = "fleet"

const installedSocket = "/var/lib/forgeyard/admin.sock"

// readingVerbs are the names of the commands that only read. Any other command counts as a change, so a new one is safe by default.
var readingVerbs = []string{
	"actors", "artifacts", "authority", "can-stop", "check", "doctor", "events", "export", "history", "list", "logs", "members", "plan",
	"queues", "receipt", "role", "roles", "show", "status", "versions", "whatif", "why", cobra.ShellCompRequestCmd,
}

func changesSomething(c *cobra.Command) bool {
	isSet := func(flag string) bool { set, err := c.Flags().GetBool(flag); return set && err == nil }
	return !slices.Contains(readingVerbs, c.Name()) && !isSet("dry-run") && !isSet("list")
}

// IsFolder reports whether dir is a fleet folder, as created by `forgeyard init`.
func IsFolder(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, "hosts"))
	return err == nil && info.IsDir()
}

// folderFleet describes the fleet of a folder, as far as the folder can be read. It ignores errors, because the command that uses the folder reports them.
func folderFleet(source fleetchoice.Source, dir string) fleetchoice.Fleet {
	f := fleetchoice.Fleet{Source: source}
	f.Dir, _ = filepath.Abs(dir)
	f.Endpoints, _ = endpointsOf(dir)
	last, _ := setup.ReadLastBackup(dir)
	f.Moved = last.Phase() == setup.Departed
	text, _ := textfile.Read(filepath.Join(dir, "admin", pki.CAFile))
	if authorities, err := pki.ParseAuthorities(text); err == nil {
		f.Cluster = authorities.Cluster().String()
	}
	return f
}

// endpointsFleet describes the fleet behind the given API endpoints. It infers the fleet folder from
// the path of the CA certificate, because the folder's `env` file sets that path.
func endpointsFleet(source fleetchoice.Source, endpoints []string, authorityFile string) fleetchoice.Fleet {
	f := fleetchoice.Fleet{Source: source, Endpoints: endpoints}
	if slices.Contains(endpoints, "unix://"+installedSocket) {
		owner, _ := os.ReadFile("/opt/forgeyard/owner") // The file may be missing, because early Forgeyard versions did not record an owner.
		_, f.Cluster, _ = strings.Cut(strings.TrimSpace(string(owner)), " of cluster ")
	}
	if dir := filepath.Dir(filepath.Dir(authorityFile)); authorityFile != "" && IsFolder(dir) {
		folder := folderFleet(source, dir)
		folder.Endpoints = append(folder.Endpoints, formerEndpoints(dir)...)
		if f.Same(folder) {
			f.Dir, f.Cluster, f.Moved = folder.Dir, folder.Cluster, folder.Moved
		}
	}
	return f
}

// formerEndpoints returns the old addresses of machines that have moved. If `forgeyard fleet move` is
// interrupted and rerun, the shell's variables still hold an old address.
func formerEndpoints(dir string) (endpoints []string) {
	machines, _ := os.ReadDir(filepath.Join(dir, "hosts"))
	for _, m := range machines {
		if name := (setup.Fleet{Dir: dir}).NameOf(m.Name()); name != m.Name() {
			endpoints = append(endpoints, net.JoinHostPort(name, "7480"))
		}
	}
	return endpoints
}

// onInstalledHost reports whether `forgeyard init` has installed a daemon on this machine, and this user can see its
// administration socket. The CLI's default endpoint would not work with such a daemon, because its API requires TLS.
func onInstalledHost() bool {
	_, noSocket := os.Stat(installedSocket)
	_, noCertificate := os.Stat("/etc/forgeyard/api.crt")
	return noSocket == nil && noCertificate == nil
}

func (a *App) authorityVariable() string {
	return userinput.Path(strings.TrimSpace(a.IO.Getenv("FORGEYARD_CA")))
}

// shellSources returns the fleets selected by the user's shell setup, such as environment variables,
// rather than by flags. Unlike a flag, such a selection also applies to later commands.
func (a *App) shellSources() (s fleetchoice.Sources) {
	var endpoints []string
	for name := range strings.SplitSeq(a.IO.Getenv("FORGEYARD_ENDPOINTS"), ",") {
		if name = strings.TrimSpace(name); name != "" {
			endpoints = append(endpoints, name)
		}
	}
	if endpoints != nil {
		s = append(s, endpointsFleet(fleetchoice.Variables, endpoints, a.authorityVariable()))
	}
	if IsFolder(DefaultFolder) {
		s = append(s, folderFleet(fleetchoice.WorkingDirectory, DefaultFolder))
	}
	remembered := a.RememberedFleet()
	if remembered != "" {
		s = append(s, folderFleet(fleetchoice.Remembered, remembered))
	} else if c := a.rememberedConnection(); c.Address != "" {
		s = append(s, c.fleet())
	}
	if onInstalledHost() && (!a.AvoidSocket || remembered == "") {
		s = append(s, endpointsFleet(fleetchoice.ThisMachine, []string{"unix://" + installedSocket}, ""))
	}
	return s
}

func (a *App) sources() fleetchoice.Sources {
	s := a.shellSources()
	if len(a.endpoints) > 0 {
		s = append(s, endpointsFleet(fleetchoice.EndpointFlag, slices.Clone(a.endpoints), cmp.Or(a.Shown.ca, a.authorityVariable())))
	}
	return s
}

// calledFleet returns the fleet whose API this invocation would call. Client may still refuse that choice as ambiguous.
func (a *App) calledFleet() fleetchoice.Fleet {
	// The error is ignored, because Choose refuses only commands that change something.
	choice, _ := fleetchoice.Choose(fleetchoice.Command{}, a.sources())
	return choice.Fleet
}

// checkCalledFleet refuses a modifying command if it is ambiguous which fleet the user means.
func (a *App) checkCalledFleet() error {
	choice, err := fleetchoice.Choose(fleetchoice.Command{Changes: a.changes}, a.sources())
	if choice.Moved && !a.Structured() {
		a.Note("note: %s", choice.MovedWarning())
	}
	if other := choice.Overruled; other.Source != "" && !a.Structured() {
		a.Note("note: this command calls the fleet %s (selected by %s), not %s", choice.Fleet, choice.Source, other)
	}
	return err
}

// EndpointNames returns the endpoints that this invocation calls.
func (a *App) EndpointNames() []string {
	f := a.calledFleet()
	if len(f.Endpoints) == 0 || f.Source == fleetchoice.ThisMachine {
		return append(f.Endpoints, client.DefaultEndpoint)
	}
	return f.Endpoints
}

// NetworkEndpoint returns the selected fleet's network address and its folder. It returns a placeholder for either one that is unknown.
func (a *App) NetworkEndpoint() (address, folder string) {
	called := a.calledFleet()
	address, folder = a.EndpointNames()[0], cmp.Or(called.Dir, DefaultFolder)
	if !strings.HasPrefix(address, "unix:") {
		return address, folder
	}
	for _, f := range a.shellSources() {
		if f.Dir != "" && len(f.Endpoints) > 0 && f.Same(called) {
			return f.Endpoints[0], f.Dir
		}
	}
	return "https://SERVER:7480", folder
}

// ChooseFolder returns the folder that a command of forgeyard fleet works on. flag is the value of --dir, or "" without it.
func (a *App) ChooseFolder(flag string) (string, error) {
	s := a.sources()
	if flag != "" {
		s = append(s, folderFleet(fleetchoice.DirFlag, userinput.Path(flag)))
	}
	choice, err := fleetchoice.Choose(fleetchoice.Command{NeedsFolder: true, Changes: a.changes}, s)
	if here, _ := filepath.Abs(DefaultFolder); choice.Dir == here {
		choice.Dir = DefaultFolder // Use the relative path, which is shorter in messages.
	}
	return cmp.Or(userinput.Path(flag), choice.Dir, DefaultFolder), err
}

// WorkOn records the folder that the command works on, so that its advice names that folder.
func (a *App) WorkOn(dir string) { a.folder = userinput.Path(dir) }

var folderCommand = regexp.MustCompile(
	`forgeyard fleet (add|adopt|apply|backup|grow|move|plan|reboot|remove|renew|replace|upgrade)\b`)

var apiCommand = regexp.MustCompile(
	`\bforgeyard (agents|build|cluster|deploy|domain|env|gc|host (label|list|remove)|migrate|release|repo|run|secret|ship|token)\b`)

// Advice rewrites the commands that a text suggests, so that they act on the same fleet as this invocation. All notes and errors pass through it.
func (a *App) Advice(text string) string { return a.withEndpoint(a.withFolder(text)) }

// withEndpoint adds this invocation's --endpoint flag to the commands that text suggests, if they would otherwise call another fleet.
func (a *App) withEndpoint(text string) string {
	if len(a.endpoints) == 0 || !apiCommand.MatchString(text) || strings.Contains(text, "--endpoint") {
		return text
	}
	// Choose cannot fail here, because the zero Command is read-only and only modifying commands are refused.
	next, _ := fleetchoice.Choose(fleetchoice.Command{}, a.shellSources())
	if next.Source == "" || next.Same(a.calledFleet()) {
		return text
	}
	return apiCommand.ReplaceAllStringFunc(text, func(command string) string {
		return strings.Replace(command, " ", " --endpoint "+render.Path(a.endpoints[0])+" ", 1)
	})
}

// withFolder adds --dir to the `forgeyard fleet` commands in text, so that they use the folder that
// was set with WorkOn. It does nothing if they would choose that folder anyway.
func (a *App) withFolder(text string) string {
	if a.folder == "" || !folderCommand.MatchString(text) {
		return text
	}
	next, err := fleetchoice.Choose(fleetchoice.Command{NeedsFolder: true, Changes: true}, a.shellSources())
	if dir, _ := filepath.Abs(a.folder); err == nil && next.Dir == dir {
		return text
	}
	return folderCommand.ReplaceAllStringFunc(text, func(command string) string { return command + " --dir " + render.Path(a.folder) })
}

// LoadVariables returns the shell command that selects the folder's fleet, or "" if the user's shell has already selected it.
func (a *App) LoadVariables(dir string) string {
	next, err := fleetchoice.Choose(fleetchoice.Command{Changes: true}, a.shellSources())
	if err == nil && next.Same(folderFleet(fleetchoice.DirFlag, dir)) {
		return ""
	}
	return ". " + render.Path(dir) + "/env"
}
