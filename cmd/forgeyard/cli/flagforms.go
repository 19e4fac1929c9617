// Flags take durations and paths in the same forms as the configuration file.

package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

// pathFlags name a file or directory, as does every flag that ends in -file or -dir.
var pathFlags = []string{"binary", "bundle", "ca", "cert", "cert-key", "config", "dir", "file", "key", "out", "source"}

// acceptUsualForms lets every duration flag of the tree take days, and every path flag a leading ~.
func acceptUsualForms(c *cobra.Command) {
	adapt := func(f *pflag.Flag) {
		isPath := slices.Contains(pathFlags, f.Name) || strings.HasSuffix(f.Name, "-file") || strings.HasSuffix(f.Name, "-dir")
		switch kind := f.Value.Type(); {
		case kind == "duration":
			f.Value = durationFlag{f.Value}
			if f.DefValue == "0s" {
				f.DefValue = "0" // or help would show it: pflag knows "0s" as zero only for its own type
			}
		case isPath && (kind == "string" || kind == "stringArray"):
			f.Value = pathFlag{f.Value}
			if f.DefValue == "[]" {
				f.DefValue = ""
			}
		}
	}
	c.LocalFlags().VisitAll(adapt)
	for _, child := range c.Commands() {
		acceptUsualForms(child)
	}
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
