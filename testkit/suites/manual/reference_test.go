// The pages of docs/reference are generated from the code: commands, settings and error codes here, metrics in metrics_test.go.

package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/agent"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/codes"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/dev"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/host"
)

func TestGeneratedReferencePagesAreUpToDate(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *page){
		"commands.md": writeCommands, "settings.md": writeSettings, "errors.md": writeErrors, "metrics.md": writeMetrics,
	} {
		t.Run(name, func(t *testing.T) {
			var p page
			p.line("<!-- Generated from the code by `make reference`. Do not edit. -->")
			write(t, &p)
			path := filepath.Join(root, "docs/reference", name)
			if os.Getenv("UPDATE_GOLDEN") != "" {
				require.NoError(t, os.WriteFile(path, []byte(p.String()), 0o644))
			}
			stored, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, p.String(), string(stored), "docs/reference/%s is out of date; run: make reference", name)
		})
	}
}

// page is Markdown that is being written.
type page struct{ strings.Builder }

func (p *page) line(text string) { p.WriteString(text + "\n") }

func (p *page) row(cells ...string) {
	for _, c := range cells {
		p.WriteString("| " + strings.ReplaceAll(strings.Join(strings.Fields(c), " "), "|", `\|`) + " ")
	}
	p.line("|")
}

func (p *page) table(heads ...string) {
	p.line("")
	p.row(heads...)
	p.row(slices.Repeat([]string{"---"}, len(heads))...)
}

func code(text string) string { return "`" + text + "`" }

// plain escapes the characters of a help text that Markdown would treat as markup.
var plain = strings.NewReplacer("*", `\*`, "<", `\<`).Replace

func commandTree() *cobra.Command {
	build := cli.BuildVersion("")
	return cli.New(cli.Deps{
		Daemon: daemon.Command(build), Agent: agent.Command(build.Version), Dev: dev.Command(), Demo: dev.DemoCommand(),
		HostKeep: host.KeepCommand(), HostRun: host.RunCommand(build.Version), HostUser: host.UserCommand(), HostAddress: host.AddressCommand(),
	})
}

func writeCommands(t *testing.T, p *page) {
	tree := commandTree()
	p.line("# Commands\n\nEvery command of `forgeyard` with its flags. `forgeyard COMMAND --help` adds details and examples.")
	p.line("A flag that is marked *as above* has the meaning of the nearest entry above that describes it.\n\n## Exit codes")
	p.table("code", "meaning")
	source, err := os.ReadFile(filepath.Join(root, "cmd/forgeyard/cli/internal/shell/exit.go"))
	require.NoError(t, err)
	exits := regexp.MustCompile(`(?m)^\tExit\w+ += (\d+) *(?:// (.*))?$`).FindAllStringSubmatch(string(source), -1)
	require.NotEmpty(t, exits)
	for _, m := range exits {
		require.NotEmpty(t, m[2], "exit code %s needs a comment", m[1])
		p.row(m[1], m[2])
	}
	p.line("\nA closed terminal, or a pipe whose reader has exited, interrupts a command as Ctrl-C does, so its")
	p.line("clean-up finishes. If its output is gone, it exits with 141. `env exec` and `run exec` are exceptions.")
	p.line("Under `nohup`, a command outlasts its terminal.")
	p.line("\nIn a terminal, every change waits for its result, and `--detach` returns at once. Commands that have")
	p.line("`--wait` need it if their input or output is not a terminal, if `$CI` is set, with `--no-input`, and")
	p.line("with `-o json`, `yaml` or `name`.")
	p.line("\n`run exec` exits with its job's status. A daemon stops itself with 74 when its Raft store fails or hangs,")
	p.line("and with 70 when another part of it hangs or fails for good, or a second process has taken its node id.\n\n## Flags of every command")
	p.line("")
	writeFlags(p, "- ", tree.PersistentFlags(), describedFlags{})
	for _, c := range tree.Commands() {
		if !c.IsAvailableCommand() {
			continue
		}
		p.line("\n## " + c.Name())
		if c.Name() == "daemon" {
			p.line("\nEach [setting](settings.md) is a flag too.")
		}
		p.line("")
		writeCommand(p, c, describedFlags{})
	}
}

// describedFlags maps each flag's name to its most recent description in the current section.
type describedFlags map[string]string

func writeCommand(p *page, c *cobra.Command, above describedFlags) {
	// A group without flags only lists its commands.
	if !c.HasAvailableSubCommands() || c.LocalFlags().HasAvailableFlags() {
		usage := strings.TrimPrefix(c.Parent().CommandPath()+" "+c.Use, "forgeyard ")
		p.line("- **" + code(usage) + "**: " + plain(c.Short))
		writeFlags(p, "  - ", c.LocalFlags(), above)
	}
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			writeCommand(p, sub, above)
		}
	}
}

// writeFlags writes an entry for each flag. The flags that the section has already described share a single entry.
func writeFlags(p *page, bullet string, flags *pflag.FlagSet, above describedFlags) {
	var repeated []string
	settings := config.Settings()
	flags.VisitAll(func(f *pflag.Flag) {
		isSetting := func(s config.Setting) bool { return s.Flag == f.Name && strings.HasPrefix(f.Usage, s.Doc) }
		if f.Hidden || slices.ContainsFunc(settings, isSetting) {
			return
		}
		value, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + value)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		if !slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) {
			usage += " (default " + f.DefValue + ")"
		}
		if above[f.Name] == name+usage {
			repeated = append(repeated, code("--"+f.Name))
			return
		}
		above[f.Name] = name + usage
		p.line(bullet + code(name) + ": " + plain(usage))
	})
	if len(repeated) > 0 {
		p.line(bullet + strings.Join(repeated, ", ") + ": as above")
	}
}

func writeSettings(t *testing.T, p *page) {
	defaults, err := config.Load(config.Options{})
	require.NoError(t, err)
	introduction, err := os.ReadFile("testdata/settings-introduction.txt")
	require.NoError(t, err)
	p.WriteString(string(introduction))
	p.table("setting", "default", "meaning")
	for _, s := range config.Settings() {
		require.NotEmpty(t, s.Doc, s.Path)
		require.Equal(t, "FORGEYARD_"+strings.ToUpper(strings.ReplaceAll(s.Path, ".", "_")), s.Env, "the introduction states this rule")
		p.row(code(s.Path), code(s.Value(defaults.Config)), plain(s.Doc))
	}
}

// protocolAreas lists the prefixes of the error codes that are used only between the components of a fleet.
var protocolAreas = []string{"FY-CMD", "FY-EXCL", "FY-LOG", "FY-NET", "FY-RAFT", "FY-ROLE"}

func writeErrors(t *testing.T, p *page) {
	all, err := codes.All()
	require.NoError(t, err)
	p.line("# Error codes\n\nThe codes of errors and findings. `forgeyard explain CODE` prints a code's cause and remedy, and needs no fleet.")
	p.line("`forgeyard explain --list` also has the codes of the fleet's internal protocols: " + code(strings.Join(protocolAreas, "`, `")) + ".")
	p.table("code", "meaning")
	for _, e := range all {
		if area := strings.TrimRight(e.Code, "-0123456789"); !slices.Contains(protocolAreas, area) {
			p.row(code(e.Code), plain(e.Title))
		}
	}
}
