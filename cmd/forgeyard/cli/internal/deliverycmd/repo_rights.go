// This file contains the flags that set a repository's rights, and how rights are shown.

package deliverycmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

const rightsHelp = "REFS is branch:PATTERN, tag:PATTERN or default-branch. A bare pattern means tags if it begins like a version (v*, " +
	"2.*), and branches otherwise."

type rightsFlags struct {
	labels, submodules, secrets, releases []string
	queue, pool, forkPool, previews       string
	requireTrusted                        bool
}

func (f *rightsFlags) add(c *cobra.Command) {
	flags := c.Flags()
	flags.StringArrayVar(&f.releases, "release", nil, "REFS=PROJECT/CHANNEL: their builds may release and promote there; repeat it for more")
	flags.StringArrayVar(&f.secrets, "secrets", nil,
		"REFS or REFS=NAME,…: their builds may use all or these secrets; repeat it for more (at first: default-branch)")
	flags.StringSliceVar(&f.submodules, "submodule", nil, "a repository of the same forge that may be fetched as a submodule; repeat it for more")
	flags.StringSliceVar(&f.labels, "label", nil, "a label that is added to every job; repeat it for more")
	flags.StringVar(&f.previews, "previews", "",
		"the `project` in which each pull request gets a preview, except a fork's")
	flags.StringVar(&f.queue, "queue", "", "the queue for the repository's runs")
	flags.StringVar(&f.pool, "pool", "", "the pool of agents that runs its builds")
	flags.StringVar(&f.forkPool, "fork-pool", "", "the pool of agents that runs the pull requests of forks; without one they are not built")
	flags.BoolVar(&f.requireTrusted, "require-trusted", false,
		"the jobs that make a release wait for a trusted agent, even if none can run them; =false undoes it")
}

// request builds a request that changes only the rights whose flags were given.
func (f *rightsFlags) request(c *cobra.Command) (r model.RightsRequest, err error) {
	secrets, releases := []model.SecretRight{}, []model.ReleaseRight{}
	for _, text := range nonEmpty(f.secrets) {
		refs, names, limited := strings.Cut(text, "=")
		right := model.SecretRight{Refs: model.ParseRefPattern(refs), Names: strings.FieldsFunc(names, func(r rune) bool { return r == ',' || r == ' ' })}
		if limited && len(right.Names) == 0 || strings.Contains(refs, ",") && !strings.Contains(refs, "{") {
			return r, shell.Usagef("for example --secrets main --secrets 'v*=NPM_TOKEN,SIGNING_KEY'", "--secrets %q is not REFS or REFS=NAME,…", text)
		}
		secrets = append(secrets, right)
	}
	for _, text := range nonEmpty(f.releases) {
		i := strings.LastIndexByte(text, '=')
		if i < 1 {
			return r, shell.Usagef("for example --release main=shop/staging", "--release %q is not REFS=PROJECT/CHANNEL", text)
		}
		project, channel, _ := strings.Cut(text[i+1:], "/")
		releases = append(releases, model.ReleaseRight{Refs: model.ParseRefPattern(text[:i]), Project: project, Channel: channel})
	}
	r = model.RightsRequest{
		Releases: ifGiven(c, "release", releases), Secrets: ifGiven(c, "secrets", secrets), Submodules: ifGiven(c, "submodule", nonEmpty(f.submodules)),
		Labels: ifGiven(c, "label", nonEmpty(f.labels)), Queue: ifGiven(c, "queue", f.queue),
		Pool: ifGiven(c, "pool", f.pool), ForkPool: ifGiven(c, "fork-pool", f.forkPool),
		RequireTrusted: ifGiven(c, "require-trusted", f.requireTrusted), Previews: ifGiven(c, "previews", f.previews),
	}
	return r, r.Check()
}

// ifGiven returns nil unless the flag is on the command line.
func ifGiven[T any](c *cobra.Command, flag string, value T) *T {
	if !c.Flags().Changed(flag) {
		return nil
	}
	return &value
}

func nonEmpty(values []string) []string {
	return slices.DeleteFunc(append([]string{}, values...), func(s string) bool { return s == "" })
}

func rightsFacts(r model.Rights) [][2]string {
	var secrets, releases []string
	for _, s := range r.Secrets {
		secrets = append(secrets, strings.TrimSuffix(string(s.Refs)+"="+strings.Join(s.Names, ","), "="))
	}
	for _, x := range r.Releases {
		releases = append(releases, strings.TrimSuffix(string(x.Refs)+"="+x.Project+"/"+x.Channel, "/"))
	}
	forks := "not built"
	if r.ForkPool != "" {
		forks = "built after approval, in the pool " + r.ForkPool
	}
	var builtOn string
	switch {
	case r.RequireTrusted:
		builtOn = "only a trusted agent"
	case len(r.Releases) == 0:
	case r.PreferTrusted:
		builtOn = "a trusted agent, if one fits"
	default:
		builtOn = "any agent; see --require-trusted"
	}
	return [][2]string{
		{"releases", cmp.Or(strings.Join(releases, "  "), "no ref may release")}, {"secrets", cmp.Or(strings.Join(secrets, "  "), "no ref gets secrets")},
		{"forks", forks}, {"submodules", strings.Join(r.Submodules, ", ")}, {"labels", strings.Join(r.Labels, ", ")}, {"queue", r.Queue}, {"pool", r.Pool},
		{"built on", builtOn}, {"previews", r.Previews},
	}
}
