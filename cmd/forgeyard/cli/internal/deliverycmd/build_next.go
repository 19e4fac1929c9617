// This file waits for the build of a push that the fleet has not seen yet.

package deliverycmd

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// pushTimeout is how long to wait for the fleet to notice a push. It exceeds the default polling interval of a repository.
const pushTimeout = 90 * time.Second

// readComingBuild is like readBuild, but waits if the build is the repository's next one and does not exist yet. So the
// command can be run right after `git push`.
func (a *app) readComingBuild(c *cobra.Command, given string) (model.Build, error) {
	patience := pushTimeout
	if c.Flags().Changed("timeout") {
		patience = a.Timeout
	}
	b, err := a.readBuild(c, given)
	if !errors.Is(err, model.ErrNoBuild) {
		return b, err
	}
	if !a.comesNext(c, given) {
		return a.readBuild(c, given) // The build may have been created just now.
	}
	if !a.Structured() {
		a.Note("waiting for the push that starts build %s", given)
	}
	for deadline := time.Now().Add(patience); errors.Is(err, model.ErrNoBuild) && time.Now().Before(deadline); b, err = a.readBuild(c, given) {
		select {
		case <-time.After(250 * time.Millisecond):
		case <-c.Context().Done():
			return b, c.Context().Err()
		}
	}
	return b, err
}

// comesNext reports whether "given", of the form REPOSITORY#NUMBER, names the repository's next build, which does not exist yet.
func (a *app) comesNext(c *cobra.Command, given string) bool {
	name, _, _ := strings.Cut(given, "#")
	if _, err := shell.Call1(c.Context(), a.App, (*client.Client).Repository, name); err != nil {
		return false
	}
	l, err := shell.Call1(c.Context(), a.App, (*client.Client).Builds, client.BuildFilter{Repository: name})
	next := int64(1)
	if len(l.Builds) > 0 {
		next += l.Builds[0].Number
	}
	return err == nil && given == fmt.Sprintf("%s#%d", name, next)
}
