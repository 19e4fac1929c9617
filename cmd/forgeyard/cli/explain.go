// This file implements forgeyard explain CODE: the offline catalogue.

package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/codes"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// Explanation is the output of explain.
type Explanation struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	codes.Entry
}

func (a *app) explainCommand() *cobra.Command {
	var list bool
	c := &cobra.Command{
		Use: "explain CODE", Short: "Explain an error code, offline", Args: shell.Args(0, 1, "CODE"),
		Example: "  forgeyard explain FY-QUORUM-001\n  forgeyard explain --list",
		RunE: func(_ *cobra.Command, given []string) error {
			if list {
				return a.listCodes()
			}
			if len(given) == 0 {
				return shell.Usagef("list them with: forgeyard explain --list", "no code was given")
			}
			return a.explainCode(given[0])
		},
	}
	c.Flags().BoolVar(&list, "list", false, "list every code")
	return c
}

func (a *app) explainCode(code string) error {
	e, ok, err := codes.Find(code)
	if err != nil {
		return err
	}
	if !ok {
		all, err := codes.All()
		if err != nil {
			return err
		}
		var known []string
		for _, e := range all {
			if strings.EqualFold(family(e.Code), family(code)) {
				known = append(known, e.Code)
			}
		}
		hint := "list them with: forgeyard explain --list"
		if s := ron.Suggest(strings.ToUpper(code), known); s != "" {
			hint = "did you mean " + s + "?"
		}
		return shell.Usagef(hint, "unknown code %q", code)
	}
	doc := Explanation{APIVersion: shell.APIVersion, Kind: "Explanation", Entry: e}
	return a.Print(shell.Result{Doc: doc, Names: []string{"code/" + e.Code}, Draw: func(p *shell.Painter) {
		p.Line("%s  %s", e.Code, e.Title)
		p.Line("")
		for line := range strings.SplitSeq(e.Text, "\n") {
			p.Prose("%s", line)
		}
	}})
}

// family returns an error code's prefix, without its number. Codes with different prefixes are unrelated, however similar they look.
func family(code string) string { return code[:max(0, strings.LastIndexByte(code, '-'))] }

func (a *app) listCodes() error {
	all, err := codes.All()
	if err != nil {
		return err
	}
	var names []string
	for _, e := range all {
		names = append(names, "code/"+e.Code)
	}
	doc := map[string]any{"apiVersion": shell.APIVersion, "kind": "Codes", "codes": all}
	return a.Print(shell.Result{Doc: doc, Names: names, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, e := range all {
			rows = append(rows, shell.Cells(e.Code, e.Title))
		}
		p.Table([]shell.Column{{Head: "CODE"}, {Head: "MEANING"}}, rows)
	}})
}
