// This file implements forgeyard secret set, import and revert.

package secretcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/servicecmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// maxInput is the maximum size of an input file. It equals the daemon's default request size limit.
const maxInput = textfile.MaxSize

// storing holds the flags that `secret set`, `secret import` and `secret revert` share.
type storing struct {
	scope   model.Scope
	restart bool
	absent  uint
	// backupKeys is only for set and import.
	backupKeys bool
}

func (s *storing) valueFlags(c *cobra.Command) *cobra.Command {
	c.Flags().BoolVar(&s.backupKeys, "backup-keys", false, "also replace the secrets with which the environment's backup works")
	return s.flags(c)
}

func (s *storing) flags(c *cobra.Command) *cobra.Command {
	c.Flags().BoolVar(&s.restart, "restart", false, "apply it to the running service now, as env restart --wait does")
	return scopeFlags(servicecmd.AbsentFlag(c, &s.absent), &s.scope)
}

func (s *storing) check() error {
	if s.restart && s.scope.Repository != "" {
		return shell.Usagef("leave the flag out: the next job gets the new value", "--restart needs --env")
	}
	return requireScope(s.scope)
}

func (a *app) setCommand() *cobra.Command {
	var s storing
	var file string
	c := s.valueFlags(&cobra.Command{
		Use: "set NAME", Short: "Store a secret from a prompt, standard input or a file",
		Long: "Store a secret of at most 64 KiB of text. A value of one line loses its final line break, and one of several lines stays byte for byte. " +
			"The next job gets it; a service that names it gets it with its next rollout. To store and pass it in one step, use env var set --secret.",
		Example: "  forgeyard secret set DATABASE_URL --env shop/production --restart\n  forgeyard secret " +
			"set DEPLOY_KEY --repo acme/shop --from-file id_ed25519",
		Args: func(c *cobra.Command, given []string) error {
			if len(given) > 1 || len(given) == 1 && strings.Contains(given[0], "=") {
				return shell.Usagef("give only NAME; type the value at the prompt, pipe it in, or use --from-file",
					"a value is never an argument: other users and your shell's history would see it")
			}
			return shell.Args(1, 1, "NAME")(c, given)
		},
		RunE: func(c *cobra.Command, given []string) error {
			name := given[0]
			if err := s.check(); err != nil {
				return err
			}
			value, err := a.readValue(c.Context(), name, file)
			if err != nil {
				return err
			}
			return a.store(c, s, map[string]string{name: value})
		},
	})
	c.Flags().StringVar(&file, "from-file", "-", "read the value from this `file`; - is standard input")
	return c
}

func (a *app) importCommand() *cobra.Command {
	var s storing
	return s.valueFlags(&cobra.Command{
		Use: "import FILE", Short: "Store every variable of a .env file", Args: shell.Args(1, 1, "FILE"),
		Long: "Store every variable of a .env file, or none if a line is wrong. Secrets that the file lacks stay. " +
			"No variable is expanded. - is standard input. For an application's own .env, use env var import, which keeps plain values apart.",
		Example: "  forgeyard secret import ci.env --repo acme/shop",
		RunE: func(c *cobra.Command, given []string) error {
			if err := s.check(); err != nil {
				return err
			}
			values, err := ReadVariables(c.Context(), a.App, given[0])
			if err != nil {
				return err
			}
			if note := noteOnPlain(s.scope.Environment, values); note != "" {
				a.Note("%s", note)
			}
			return a.store(c, s, values)
		},
	})
}

func (a *app) revertCommand() *cobra.Command {
	var s storing
	return s.flags(&cobra.Command{
		Use: "revert NAME", Short: "Bring back a secret's previous value, without showing it", Args: shell.Args(1, 1, "NAME"),
		Long: "Store a secret's previous value as its next version. A value that has made a restart fail is skipped. " +
			"An earlier value is kept for a week, and for as long as a stored rollout has it.",
		Example: "  forgeyard secret revert DATABASE_URL --env shop/production",
		RunE: func(c *cobra.Command, given []string) error {
			if err := s.check(); err != nil {
				return err
			}
			if err := model.CheckName(given[0]); err != nil {
				return err
			}
			change, err := shell.Call1(c.Context(), a.App, (*client.Client).RevertSecret, model.RevertRequest{Scope: s.scope, Name: given[0]})
			if err != nil {
				return err
			}
			return a.apply(c, s, change)
		},
	})
}

// ReadValue reads a secret from a prompt or from standard input, as secret set does.
func ReadValue(ctx context.Context, invocation *shell.App, name string) (string, error) {
	return (&app{invocation}).readValue(ctx, name, "-")
}

func (a *app) readValue(ctx context.Context, name, file string) (string, error) {
	if err := model.CheckName(name); err != nil {
		return "", err
	}
	var raw []byte
	var err error
	if file == "-" && a.IO.InTTY {
		raw, err = a.prompt(ctx, name)
	} else {
		raw, err = a.read(ctx, file)
	}
	return singleValue(raw), err
}

// read reads a file, or standard input for "-".
func (a *app) read(ctx context.Context, file string) ([]byte, error) {
	raw, err := shell.UntilInterrupted(ctx, func() ([]byte, error) {
		in := a.IO.In
		if file != "-" {
			f, err := os.Open(userinput.Path(file))
			if err != nil {
				return nil, err
			}
			defer f.Close()
			in = f
		}
		return io.ReadAll(io.LimitReader(in, maxInput+1))
	})
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, shell.Usagef("name a file that you can read, or - for standard input", "%s", err.Error())
	case len(raw) > maxInput:
		return nil, model.ErrInvalid.Because("the input has more than %d bytes", maxInput).
			Hinted("a value may have at most %d bytes; split a file with many values into several", model.MaxValue)
	}
	return raw, nil
}

// prompt reads a line without showing it.
func (a *app) prompt(ctx context.Context, name string) ([]byte, error) {
	terminal, ok := a.IO.In.(*os.File)
	if a.NoInput || !ok {
		return nil, shell.Usagef("pipe it in, or read it from a file with < FILE", "no value is given for %s", name)
	}
	// Use raw mode. The terminal's own line editing would truncate a long value, and would leave all but the first line of a paste for the shell to execute.
	before, err := term.MakeRaw(int(terminal.Fd()))
	if err != nil {
		return nil, err
	}
	defer func() { _ = term.Restore(int(terminal.Fd()), before); fmt.Fprintln(a.IO.Err) }()
	fmt.Fprintf(a.IO.Err, "value of %s (not shown): ", name)
	return shell.UntilInterrupted(ctx, func() ([]byte, error) { return readHidden(terminal) })
}

// readHidden reads from a raw terminal until Enter or Ctrl-D.
func readHidden(in io.Reader) (line []byte, err error) {
	const ctrlC, ctrlD, ctrlU, del = 3, 4, 21, 127
	for chunk := make([]byte, maxInput); len(line) <= maxInput; {
		n, err := in.Read(chunk)
		if err != nil {
			return nil, err
		}
		for i, b := range chunk[:n] {
			switch b {
			case ctrlC:
				return nil, context.Canceled
			case '\r', '\n', ctrlD:
				if strings.Trim(string(chunk[i+1:n]), "\r\n") != "" {
					return nil, shell.Usagef("pipe it in, or read it from a file with < FILE",
						"the prompt takes one line, and several were pasted; nothing was stored")
				}
				return line, nil
			case ctrlU:
				line = nil
			case '\b', del:
				typed := []rune(string(line))
				line = []byte(string(typed[:max(0, len(typed)-1)]))
			default:
				line = append(line, b)
			}
		}
	}
	return line, nil
}

func (a *app) store(c *cobra.Command, s storing, values map[string]string) error {
	set := (*client.Client).SetSecrets
	if s.backupKeys {
		set = (*client.Client).SetBackupSecrets
	}
	change, err := shell.Call1(c.Context(), a.App, set, model.SetRequest{Scope: s.scope, Values: values})
	if err != nil {
		return err
	}
	return a.apply(c, s, change)
}

// apply prints what was stored, and restarts the service if that was asked for.
func (a *app) apply(c *cobra.Command, s storing, change model.Change) error {
	err := a.Print(shell.Result{Doc: change, Names: namesOf(change.Secrets), Draw: func(p *shell.Painter) {
		for _, x := range change.Secrets {
			if slices.Contains(change.Unchanged, x.Name) {
				p.Line("%s has this value already, as version %d", x.Name, x.Version)
			} else if change.RevertedTo > 0 {
				p.Line("stored the value of version %d of %s as version %d", change.RevertedTo, x.Name, x.Version)
			} else {
				p.Line("stored %s as version %d", x.Name, x.Version)
			}
		}
	}})
	a.warn(change.Warnings)
	for _, note := range notesOnUnused(a.settingsFor(c.Context(), s.scope, change), change.Secrets) {
		a.Note("%s", note)
	}
	if err == nil {
		err = a.awaitPassword(c.Context(), change, s.absent)
	}
	switch waits := slices.ContainsFunc(change.Secrets, func(x model.Secret) bool { return x.Waits }); {
	case err != nil:
	case waits && s.restart:
		if err = servicecmd.Restart(a.App, c, s.scope.Environment); err != nil && change.RevertedTo == 0 {
			a.Note("the new value stays stored; to undo the change: forgeyard secret revert NAME --env %s", s.scope.Environment)
		}
	case waits:
		a.Note("the running service keeps its old values until you run: forgeyard env restart %s", s.scope.Environment)
	case s.restart:
		a.Note("nothing was restarted: no running service of %s has an outdated value", s.scope.Environment)
	}
	return err
}

// settingsFor returns the settings on which the advice about unused secrets depends. They have only a name if they cannot be read.
func (a *app) settingsFor(ctx context.Context, scope model.Scope, change model.Change) service.Settings {
	if scope.Environment != "" && slices.ContainsFunc(change.Secrets, func(x model.Secret) bool { return len(x.UsedBy) == 0 }) {
		if e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, scope.Environment); err == nil {
			return e.Settings
		}
	}
	return service.Settings{Name: scope.Environment}
}

// awaitPassword waits until the hosts enforce the new value, if one of the changed secrets is the password that protects a website.
func (a *app) awaitPassword(ctx context.Context, change model.Change, absent uint) error {
	for _, x := range change.Secrets {
		if slices.Contains(x.UsedBy, model.UsedByAccess) {
			return servicecmd.AwaitPassword(ctx, a.App, x.Scope.Environment, absent)
		}
	}
	return nil
}

// ReadVariables reads a .env file in the same way as `forgeyard secret import`.
func ReadVariables(ctx context.Context, invocation *shell.App, file string) (map[string]string, error) {
	a := &app{invocation}
	raw, err := a.read(ctx, file)
	if err != nil {
		return nil, err
	}
	env, err := parseDotenv(file, raw)
	if err != nil {
		return nil, err
	}
	a.warn(append(env.warnings, shellWarnings(raw, env.values)...))
	if len(env.values) == 0 {
		return nil, model.ErrInvalid.Because("%s sets no variable", file).Hinted("write one NAME=value on each line")
	}
	return env.values, nil
}
