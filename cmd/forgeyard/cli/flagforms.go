// This file lets flags take durations and paths in the same forms as the configuration file.

package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

// pathFlags lists the flags whose value is a path. Flags that end in -file or -dir also count as paths.
var pathFlags = []string{"binary", "bundle", "ca", "cert", "cert-key", "config", "dir", "file", "key", "out", "source"}

// acceptUsualForms makes all duration flags of c and its subcommands accept days, and all path flags accept a leading ~.
func acceptUsualForms(c *cobra.Command) {
	adapt := func(f *pflag.Flag) {
		isPath := slices.Contains(pathFlags, f.Name) || strings.HasSuffix(f.Name, "-file") || strings.HasSuffix(f.Name, "-dir")
		list, isList := f.Value.(pflag.SliceValue)
		switch kind := f.Value.Type(); {
		case kind == "duration":
			f.Value = durationFlag{f.Value}
		case kind == "stringSlice":
			f.Value = listFlag{f.Value}
		case isPath && (kind == "string" || kind == "stringArray"):
			f.Value = pathFlag{f.Value}
		}
		if isList {
			f.Value = repeatableFlag{f.Value, list}
		}
	}
	c.LocalFlags().VisitAll(adapt)
	for _, child := range c.Commands() {
		acceptUsualForms(child)
	}
}

// repeatableFlag keeps the single values of a wrapped flag accessible, so that advice can repeat a command line.
type repeatableFlag struct {
	pflag.Value
	pflag.SliceValue
}

// listFlag reads every line of a value, as in --allow "$(cat FILE)". By itself, pflag drops all lines but the first.
type listFlag struct{ pflag.Value }

func (f listFlag) Set(text string) error {
	lines := strings.FieldsFunc(strings.TrimPrefix(text, "\ufeff"), func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return f.Value.Set("")
	}
	for _, line := range lines {
		if err := f.Value.Set(strings.TrimSpace(line)); err != nil {
			return err
		}
	}
	return nil
}

type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(text string) error {
	d, err := userinput.Duration(text)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

type pathFlag struct{ pflag.Value }

func (f pathFlag) Set(text string) error { return f.Value.Set(userinput.Path(text)) }
