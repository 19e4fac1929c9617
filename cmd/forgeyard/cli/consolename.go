// This file checks the console's public name before it is installed, and waits until it works.

package cli

import (
	"context"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// checkConsoleFlag normalizes --console, and refuses a name that could not work.
func (a *app) checkConsoleFlag(ctx context.Context, f *setup.Init) error {
	f.Console = strings.ToLower(strings.TrimSuffix(strings.TrimSpace(f.Console), "."))
	if f.Console == "" {
		return nil
	}
	if err := model.CheckDomain(f.Console); err != nil || strings.HasPrefix(f.Console, "*") {
		return shell.Usagef("give a DNS name without a scheme or port, for example --console console.example.org",
			"--console: %q is not a valid DNS name", f.Console)
	}
	var settings config.Config
	if setup.HasSettings(f.Dir) {
		folder, err := setup.Open(f.Dir)
		if err != nil {
			return err
		}
		if settings, err = setup.Settings(folder); err != nil {
			return err
		}
		if err := a.refuseTakenConsoleName(ctx, folder, f.Console); err != nil {
			return err
		}
	}
	if f.ACMEEmail == "" && settings.ACME.Directory == "" && !model.IsLocal(f.Console) {
		return shell.Usagef("add --acme-email ADDRESS", "--console needs an ACME account to obtain its certificate")
	}
	return envops.CheckRecords(ctx, []string{f.Console})
}

// consoleFlags returns the flags of init that give a server's console a public name.
func consoleFlags(server string, settings config.Config) string {
	if model.CheckDomain(server) != nil { // The server's address is not a valid domain, for example because it is an IP address or has no dot.
		server = "NAME"
	}
	if settings.ACME.Directory == "" {
		return " --console " + server + " --acme-email ADDRESS"
	}
	return " --console " + server
}

// checkConsoleSetting refuses a fleet folder in which the console has the same domain as an application. It ignores
// unreadable settings, because the installer explains those.
func (a *app) checkConsoleSetting(ctx context.Context, folder setup.Fleet) error {
	if settings, err := setup.Settings(folder); err == nil && settings.Console.Name != "" {
		return a.refuseTakenConsoleName(ctx, folder, settings.Console.Name)
	}
	return nil
}

// refuseTakenConsoleName returns an error if an environment already uses the console's domain. If the fleet does not answer, it returns nil, because the fleet
// may not be installed yet. That is safe: the coordinator never takes a domain from an environment, and doctor reports the conflict.
func (a *app) refuseTakenConsoleName(ctx context.Context, folder setup.Fleet, name string) error {
	list, _ := a.domainsOf(ctx, folder)
	for _, d := range list.Domains {
		if d.Name == name && d.Environment != "" {
			return model.ErrDomain.Because("%s is a domain of %s; nothing was changed", name, d.Environment).
				Hinted("give the console a name of its own, such as the server's")
		}
	}
	return nil
}

// domainsOf lists the domains of the fleet in the given folder, even if environment variables select another fleet.
func (a *app) domainsOf(ctx context.Context, folder setup.Fleet) (model.DomainList, error) {
	api, err := installer.Connect(folder, folder.Hosts)
	if err != nil {
		return model.DomainList{}, err
	}
	defer api.Close()
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	return api.Domains(ctx)
}

// awaitConsole returns once the hosts serve the console's public name with a certificate.
func (a *app) awaitConsole(ctx context.Context, folder setup.Fleet, name string) error {
	deadline := time.Now().Add(envops.CertificatePatience)
	for noted := false; ; noted = true {
		list, err := a.domainsOf(ctx, folder)
		console := list.Console()
		switch {
		case err != nil && time.Now().After(deadline):
			return err
		case err != nil:
		case console.Name == name && console.Works():
			return nil
		case console.HasFailedBy(deadline, time.Now()):
			return envops.ErrUnreachable.
				Because("Forgeyard is installed, but https://%s does not work yet: %s", name, console.Detail).
				Hinted("point its A and AAAA records at this server, and open the TCP ports 80 and 443. The fleet keeps trying; see: forgeyard domain list")
		}
		if !noted {
			a.Note("waiting for the certificate of %s", name)
		}
		if err := backoff.Sleep(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}
