// This file implements forgeyard version, and determines the binary's version information.

package cli

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
)

func (a *app) versionCommand(version string) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Show the version of this binary", Args: shell.NoArguments,
		RunE: func(*cobra.Command, []string) error {
			v := BuildVersion(version)
			v.APIVersion, v.Kind = shell.APIVersion, "Version"
			v.LatestFeature = fsm.LatestFeature()
			return a.Print(shell.Result{Doc: v, Names: []string{"version/" + v.Version}, Draw: func(p *shell.Painter) {
				p.Line("%s", versionLine(v))
			}})
		},
	}
}

// BuildVersion describes this binary. The argument is the version set by the linker, and may end in "+COMMIT". If the linker set none, the
// Go module's tag is used. Without a tag, it uses Forgeyard's own version number and the commit recorded by `go install` or `go build`.
func BuildVersion(version string) model.Version {
	info, _ := debug.ReadBuildInfo()
	return describeBuild(version, info)
}

func describeBuild(version string, info *debug.BuildInfo) model.Version {
	v := model.Version{Version: version, Go: runtime.Version()}
	if _, commit, ok := strings.Cut(version, "+"); ok {
		v.Commit = commit
	}
	if info != nil {
		if v.Version == "" && info.Main.Version != "(devel)" && !module.IsPseudoVersion(info.Main.Version) {
			v.Version = info.Main.Version
		}
		if commit, err := module.PseudoVersionRev(info.Main.Version); err == nil {
			v.Commit = cmp.Or(v.Commit, commit)
		}
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				v.Commit = s.Value
			}
		}
	}
	if v.Version == "" {
		v.Version = strings.TrimSuffix(fmt.Sprintf("%s+%.12s", features.Release(fsm.LatestFeature()), v.Commit), "+")
	}
	v.Commit = cmp.Or(v.Commit, "unknown commit")
	return v
}

func versionLine(v model.Version) string {
	return fmt.Sprintf("forgeyard %s (%s, %s, %s/%s)", v.Version, v.Commit, v.Go, runtime.GOOS, runtime.GOARCH)
}
