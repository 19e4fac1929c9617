// This file gathers the facts from which a shipment is planned. It changes nothing.

package ship

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// facts is what is known before anything is changed.
type facts struct {
	existing *model.Environment // nil if the environment is to be created
	hosts    []model.Host       // read only if the environment is to be created on all of them
	// lacksServiceFile is true if an image is shipped, and nobody has named or written a service.yaml for it.
	lacksServiceFile bool
	// lastWasGenerated is true if the release that ran last had no service.yaml either.
	lastWasGenerated bool
}

func observe(ctx context.Context, f fleet, request Request) (found facts, err error) {
	if found.existing, err = findEnvironment(ctx, f, request); err != nil {
		return found, err
	}
	if found.existing == nil && request.Settings == nil {
		if err := envops.CheckRecords(ctx, request.Domains); err != nil {
			return found, err
		}
		if found.hosts, err = f.readHosts(ctx); err != nil {
			return found, err
		}
	}
	found.lacksServiceFile = lacksServiceFile(request, found.existing)
	if found.lacksServiceFile && hasRun(found.existing) {
		found.lastWasGenerated, err = lastWasGenerated(ctx, f, found.existing.Live.Version)
	}
	return found, err
}

func hasRun(e *model.Environment) bool { return e != nil && e.Live != nil }

// findEnvironment reads the environment. It returns nil if that does not exist, and the request may create it.
func findEnvironment(ctx context.Context, f fleet, request Request) (*model.Environment, error) {
	e, err := f.readEnvironment(ctx)
	// Daemons need a few seconds to detect and report that PostgreSQL has stopped responding.
	if envops.WorthWaiting(err) {
		e, err = f.readEnvironment(ctx)
	}
	// If the endpoint does not answer at all, the address is probably wrong, so only an answer is worth more attempts.
	if failed, ok := errors.AsType[*client.Error](err); ok && failed.Status >= http.StatusInternalServerError {
		e, err = retrying(ctx, f, f.readEnvironment)
	}
	if missing, ok := errors.AsType[*client.Error](err); ok && missing.Status == http.StatusNotFound {
		if len(request.Domains) > 0 || request.Settings != nil {
			return nil, nil
		}
		missing.Problem.Hint = "to create it, add --domain NAME or --settings FILE; see also: forgeyard env list"
	}
	return &e, err
}

func lacksServiceFile(request Request, existing *model.Environment) bool {
	var inSettings string
	if request.Settings != nil {
		inSettings = request.Settings.Settings.Service
	} else if existing != nil {
		inSettings = existing.Settings.Service
	}
	isNamed := request.Sources.Service != "" || inSettings != ""
	if isNamed || request.Sources.Image == "" {
		return false
	}
	_, err := os.Lstat(model.DefaultServiceFile)
	return errors.Is(err, os.ErrNotExist)
}

// lastWasGenerated reports whether the service.yaml of the release that ran last was generated from its image.
// The live version is empty if the environment is stopped.
func lastWasGenerated(ctx context.Context, f fleet, liveVersion string) (bool, error) {
	version := liveVersion
	if version == "" {
		history, err := f.readHistory(ctx)
		i := slices.IndexFunc(history, func(r model.Rollout) bool { return r.State == model.Live && r.Version != "" })
		if i < 0 {
			return false, err
		}
		version = history[i].Version
	}
	last, err := f.readRelease(ctx, version)
	if shell.RefusedAs(err, access.ErrNotFound) {
		return false, nil
	}
	return releasefiles.HasGeneratedService(last), err
}
