// This file keeps an application stopped if its data is newer than every version that the recovered fleet knows.

package revive

import (
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// hasNewerData reports whether the fleet has lost the version that fits an application's data, and nobody has chosen
// an older one since.
func hasNewerData(e service.Environment) bool {
	if e.Mismatch == nil || e.Mismatch.NewerSince.IsZero() || e.Live == nil {
		return false
	}
	return e.Live.Action != service.Rollback || e.Live.RequestedAt.Before(e.Mismatch.NewerSince)
}

// stopOnNewerData stops such an application, and then returns an error that says how to go on.
func stopOnNewerData(ctx context.Context, s installer.Session, name string) error {
	e, err := s.Read(ctx, name)
	if err != nil || !hasNewerData(e) {
		return err
	}
	problem, ways := e.Mismatch.Explain(name)
	if _, err := s.Stop(ctx, name); err != nil {
		return fmt.Errorf("%s, and it could not be stopped: %w", problem, err)
	}
	return fmt.Errorf("%s; it stays stopped; %s", problem, strings.Join(ways, "; "))
}
