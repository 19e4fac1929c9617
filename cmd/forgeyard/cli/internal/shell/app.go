// Package shell holds what all commands share: global flags, calls of the API, output and exit codes.
//
// This file defines one invocation, its global flags and its client.
package shell

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
)

// App holds the state of one CLI invocation, such as its terminal and global flags.
type App struct {
	IO        IO
	Format    string
	colour    string
	noColour  bool
	NoInput   bool
	endpoints []string
	Timeout   time.Duration
	Shown     credentials
	Transport http.RoundTripper // if nil, requests use the real network

	// AvoidSocket makes the CLI call the saved fleet over the network, even if it runs as root on a machine with a daemon's admin socket.
	AvoidSocket bool

	changes bool   // whether the command may change something
	folder  string // the fleet folder that the command works on; set by WorkOn

	calling sync.Mutex
	api     *client.Client // created on first use

	naming sync.Once
	names  *versionname.Namer
}

// Globals adds the flags that every command has.
func (a *App) Globals(root *cobra.Command) {
	f := root.PersistentFlags()
	f.StringVarP(&a.Format, "output", "o", FormatTable, "output format: "+strings.Join(formats(), "|"))
	f.StringVar(&a.colour, "color", "auto", "colour: auto|always|never")
	f.BoolVar(&a.noColour, "no-color", false, "same as --color=never")
	f.BoolVar(&a.NoInput, "no-input", false, "never ask")
	f.StringArrayVar(&a.endpoints, "endpoint", nil,
		"daemon to call: http(s)://host:port or unix:///path; repeat it to try more "+
			"(default $FORGEYARD_ENDPOINTS, then the fleet of init --server or connect, then "+client.DefaultEndpoint+")")
	f.DurationVar(&a.Timeout, "timeout", 10*time.Second, "total time limit of a call")
	a.Shown.flags(f)
	CompleteFlag(root, "output", formats())
	CompleteFlag(root, "color", []string{"auto", "always", "never"})
	root.PersistentPreRunE = func(c *cobra.Command, _ []string) error {
		a.changes = changesSomething(c)
		return a.checkGlobals(c)
	}
}

func (a *App) checkGlobals(c *cobra.Command) error {
	if !slices.Contains(formats(), a.Format) {
		bad := a.Format
		a.Format = FormatTable
		return Usagef("choose one of "+strings.Join(formats(), ", "), "unknown output format %q", bad)
	}
	if a.noColour {
		a.colour = "never"
	}
	if !slices.Contains([]string{"auto", "always", "never"}, a.colour) {
		return Usagef("choose one of auto, always, never", "unknown colour mode %q", a.colour)
	}
	if a.Timeout <= 0 {
		return Usagef("for example --timeout 10s", "%s: --timeout must be above 0", c.CommandPath())
	}
	return nil
}

// Client returns the API client that this CLI invocation shares. The client remembers which daemon answered last. Its
// endpoints and credentials come from flags, environment variables or defaults. ctx bounds the time for reading their files.
func (a *App) Client(ctx context.Context) (*client.Client, error) {
	a.calling.Lock()
	defer a.calling.Unlock()
	if a.api != nil {
		return a.api, nil
	}
	if a.Transport != nil {
		var err error
		a.api, err = client.NewWithTransport(a.EndpointNames(), a.Transport)
		return a.api, err
	}
	if err := a.checkCalledFleet(); err != nil {
		return nil, err
	}
	shown, err := a.credentialsToUse()
	if err != nil {
		return nil, err
	}
	security, err := UntilInterrupted(ctx, func() (client.Security, error) { return shown.read(a.IO) })
	if err != nil {
		return nil, err
	}
	if security.Token == "" && security.Certificate == nil {
		security.Token = a.SavedLogin()
	}
	c, err := client.NewSecured(a.EndpointNames(), security)
	if err != nil {
		return nil, Usagef("an endpoint is http(s)://host:port or unix:///path", "%s", err.Error())
	}
	c.ResolveWith(setup.ResolveDaemon)
	a.api = c
	return c, nil
}

func (a *App) Close() {
	if a.api != nil {
		a.api.Close()
	}
}

// Add adds subcommands to parent, listed under the given heading in the help. An empty heading means cobra's default one.
func Add(parent *cobra.Command, heading string, children ...*cobra.Command) {
	for _, c := range children {
		if c == nil {
			continue
		}
		if heading != "" && !parent.ContainsGroup(heading) {
			parent.AddGroup(&cobra.Group{ID: heading, Title: heading})
		}
		c.GroupID = heading
		parent.AddCommand(c)
	}
}

// Group sets up a command that only holds subcommands. It shows its help when run alone, and fails for an unknown
// subcommand, which cobra would not do by itself.
func Group(c *cobra.Command) *cobra.Command {
	c.Args = cobra.ArbitraryArgs
	c.RunE = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return c.Help()
		}
		hint := "see: " + c.CommandPath() + " --help"
		if s := c.SuggestionsFor(args[0]); len(s) > 0 {
			hint = "did you mean: " + c.CommandPath() + " " + s[0]
		}
		return Usagef(hint, "%s", UnknownCommand(c, args[0]))
	}
	c.SuggestionsMinimumDistance = 2
	return c
}

// UnknownCommand says that a group has no subcommand of the given name.
func UnknownCommand(group *cobra.Command, name string) string {
	return fmt.Sprintf("unknown command %q for %q", name, group.CommandPath())
}
