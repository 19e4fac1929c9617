// This file runs the scripts that inspect the old database, and finds the applications' URLs of it.

package replicate

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

//go:embed scripts
var scripts embed.FS

// copyMark is the name under which the copy runs, by which a later run finds it.
const copyMark = "forgeyard-replicate-copy"

// source describes the old database. The script inspect.sh prints it.
type source struct {
	Major int
	// Main is the database that the image has created, and Database the one to copy.
	Main, Database string
	Superuser      string
	Bytes          int64
	Locale         locale
	Others         []string // the server's further databases
	Roles          []string // the roles that have rights or policies in the database
	Extensions     []extension
	Settings       []string // NAME=VALUE of ALTER DATABASE and ALTER ROLE; a later one wins
	Tuned          []string // the names of the settings of ALTER SYSTEM
	Unlogged       []string // the names of the unlogged tables
	Replication    []string
	Meanings       meanings
}

type extension struct{ Name, Schema string }

// showURL prints "NAME URL" if the variable NAME has a URL with one of the hosts. It leaves out the password.
const showURL = `v=${%[1]s:-}; login=${v#*://}
case ${v##*@}/ in %[2]s) printf '%%s\n' "%[1]s ${v%%%%://*}://${login%%%%[:@]*}@${v##*@}" ;; esac
`

// oldServer runs programs in the database's environment, and in those of its applications.
type oldServer struct {
	Command
	fleet envops.Fleet
}

// runScript runs one of the scripts after the text `start`.
func (o oldServer) runScript(ctx context.Context, start, name, input string, args ...string) (string, error) {
	text := []byte(start)
	for _, part := range []string{"source", name} {
		script, _ := scripts.ReadFile("scripts/" + part + ".sh") // The files are embedded.
		text = append(text, script...)
	}
	argv := append([]string{"sh", "-c", string(text), "forgeyard-replicate-" + name}, args...)
	return o.Exec(ctx, o.Environment, input, argv...)
}

func (o oldServer) inspect(ctx context.Context, database string) (s source, err error) {
	out, err := o.runScript(ctx, "", "inspect", "", database)
	if err == nil {
		err = json.Unmarshal([]byte(out), &s)
	}
	if err != nil && ctx.Err() == nil {
		return s, errRefused.Because("%s cannot be inspected: %s", o.Environment, envops.Explain(err)).
			Hinted("nothing was changed; see: forgeyard env status %s", o.Environment)
	}
	return s, err
}

// cancelCopies stops a copy that an interrupted run has left on the host, and waits for its end.
func (o oldServer) cancelCopies(ctx context.Context) error {
	list, err := envops.Ask(ctx, func(ctx context.Context) (model.CommandList, error) {
		return o.API.Commands(ctx, o.Environment, "", client.Page{Limit: 100})
	})
	if err != nil {
		return err
	}
	for _, c := range list.Commands {
		if c.State.Final() || !slices.Contains(c.Run, copyMark) {
			continue
		}
		// The error is ignored, because the copy may just have ended, and the wait shows that.
		_, _ = o.API.CancelCommand(ctx, o.Environment, c.ID)
		if _, err := o.fleet.AwaitCommand(ctx, o.Environment, c.ID); err != nil {
			return err
		}
	}
	return nil
}

// readURLs returns those of an application's secrets that hold a URL of the old server, without their passwords.
// The API reveals no secret, so this needs sh in the application's image.
func (o oldServer) readURLs(ctx context.Context, e, database model.Environment) (map[string]*url.URL, error) {
	_, port, _ := net.SplitHostPort(database.Settings.Listen) // The settings are valid.
	patterns := []string{model.LocalAddress + ":" + port + `[/?]*`}
	for _, host := range slices.Sorted(maps.Keys(e.Settings.Uses)) {
		if e.Settings.Uses[host] == database.Name {
			patterns = append(patterns, host+`[/?]*`, host+":"+port+`[/?]*`)
		}
	}
	script := ":\n"
	for _, name := range e.Secrets {
		script += fmt.Sprintf(showURL, name, strings.Join(patterns, "|"))
	}
	out, err := o.Exec(ctx, e.Name, "", "sh", "-c", script)
	found := map[string]*url.URL{}
	for line := range strings.Lines(out) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if u, err := url.Parse(text); err == nil && u.User != nil && slices.Contains(e.Secrets, name) {
			found[name] = u
		}
	}
	return found, err
}
