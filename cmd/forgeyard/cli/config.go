// This file implements forgeyard config check|example|show: the configuration, without a daemon.

package cli

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func (a *app) configCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "config", Short: "Check, show or write a configuration"})
	c.AddCommand(a.configCheckCommand(), a.configExampleCommand(), a.configShowCommand())
	return c
}

// ConfigCheck is the output of config check.
type ConfigCheck struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	File       string   `json:"file"`
	OK         bool     `json:"ok"`
	Warnings   []string `json:"warnings"`
}

func (a *app) configCheckCommand() *cobra.Command {
	var syntaxOnly bool
	c := &cobra.Command{
		Use: "check [FILE]", Short: "Check a configuration, offline; exits 2 when it is wrong", Args: shell.Args(0, 1, "[FILE]"),
		Long:    "Checks a configuration as a start would, with the certificates, keys and secrets that it names. It connects to nothing.",
		Example: "  forgeyard config check forgeyard.ron",
		RunE: func(c *cobra.Command, files []string) error {
			l, err := a.Load(c.Context(), strings.Join(files, ""))
			if err != nil {
				return err
			}
			if !syntaxOnly {
				faults, err := shell.UntilInterrupted(c.Context(), func() (config.Errors, error) { return startFaults(l.Config, time.Now()), nil })
				if err != nil {
					return err
				}
				if len(faults) > 0 {
					return faults
				}
				l.Warnings = append(l.Warnings, startWarnings(l.Config)...)
			}
			doc := ConfigCheck{APIVersion: shell.APIVersion, Kind: "ConfigCheck", File: l.File, OK: true, Warnings: append([]string{}, l.Warnings...)}
			return a.Print(shell.Result{Doc: doc, Names: []string{"config/" + l.File}, Draw: func(p *shell.Painter) {
				for _, w := range l.Warnings {
					p.Prose("warning: %s", w)
				}
				if l.File == "" {
					p.Line("ok: no file found, defaults and environment are in effect")
					return
				}
				p.Line("ok: %s", l.File)
			}})
		},
	}
	c.Flags().BoolVar(&syntaxOnly, "syntax-only", false, "skip the files that the configuration refers to, as when it is for another machine")
	return c
}

func (a *app) configExampleCommand() *cobra.Command {
	return &cobra.Command{
		Use: "example", Short: "Write a commented configuration", Args: shell.NoArguments,
		Example: "  forgeyard config example > forgeyard.ron",
		RunE: func(*cobra.Command, []string) error {
			text := config.Example()
			doc := map[string]string{"apiVersion": shell.APIVersion, "kind": "ConfigExample", "text": text}
			return a.Print(shell.Result{Doc: doc, Names: []string{"config/example"}, Draw: func(p *shell.Painter) { p.WriteString(text) }})
		},
	}
}

// ConfigShow is the output of config show.
type ConfigShow struct {
	APIVersion string          `json:"apiVersion"`
	Kind       string          `json:"kind"`
	File       string          `json:"file"`
	Settings   []ConfigSetting `json:"settings"`
}

// ConfigSetting is one setting in effect; Value is RON, with secrets replaced.
type ConfigSetting struct {
	Path   string `json:"path"`
	Value  string `json:"value"`
	Origin string `json:"origin"`
	Env    string `json:"env"`
	Flag   string `json:"flag"`
}

func (a *app) configShowCommand() *cobra.Command {
	var file string
	var origin bool
	c := &cobra.Command{
		Use: "show", Short: "Show the configuration in effect, with passwords hidden", Args: shell.NoArguments,
		Example: "  forgeyard config show --origin\n  forgeyard config show --config forgeyard.ron -o json",
		RunE: func(c *cobra.Command, _ []string) error {
			l, err := a.Load(c.Context(), file)
			if err != nil {
				return err
			}
			doc := ConfigShow{APIVersion: shell.APIVersion, Kind: "Config", File: l.File}
			var names []string
			for _, s := range config.Settings() {
				doc.Settings = append(doc.Settings, ConfigSetting{
					Path: s.Path, Value: s.Value(l.Config), Origin: l.Origins[s.Path].String(), Env: s.Env, Flag: "--" + s.Flag,
				})
				names = append(names, "setting/"+s.Path)
			}
			return a.Print(shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) { p.WriteString(l.Show(origin)) }})
		},
	}
	c.Flags().StringVar(&file, "config", "", "configuration file (default $FORGEYARD_CONFIG, ./forgeyard.ron, /etc/forgeyard/forgeyard.ron)")
	c.Flags().BoolVar(&origin, "origin", false, "say where each value comes from")
	return c
}
