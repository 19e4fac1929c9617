// This file gathers the facts from which a shipment is planned. It changes nothing.

package ship

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"syscall"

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
		if found.hosts, err = retrying(ctx, f, f.readHosts); err != nil {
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
	if envops.WorthWaiting(err) && mayBeFailover(ctx, f, err) {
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

// mayBeFailover reports whether the failure of a first request is worth a minute's wait. A wrong address is not, and
// shows in a refused connection, an unknown name or a wrong certificate. Silence proves nothing: a daemon is silent
// while it waits for PostgreSQL, and so is a load balancer that still uses a dead machine.
func mayBeFailover(ctx context.Context, f fleet, err error) bool {
	if hasAnswered(err) || hasGoneSilent(err) {
		return true
	}
	// The error has only the cause of the last endpoint. This request needs no database, so any other may answer it.
	err = f.API.Call(ctx, func(ctx context.Context, c *client.Client) error { return c.Get(ctx, "/livez", nil, nil) })
	return err == nil || hasAnswered(err)
}

func hasAnswered(err error) bool {
	failed, ok := errors.AsType[*client.Error](err)
	return ok && failed.Status != 0
}

// hasGoneSilent reports whether a request has timed out, or has lost its way or its connection.
func hasGoneSilent(err error) bool {
	if _, unresolved := errors.AsType[*net.DNSError](err); unresolved {
		return false
	}
	if cause, ok := errors.AsType[net.Error](err); ok && cause.Timeout() {
		return true
	}
	losses := []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EHOSTUNREACH}
	return slices.ContainsFunc(losses, func(loss error) bool { return errors.Is(err, loss) })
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
		history, err := retrying(ctx, f, f.readHistory)
		i := slices.IndexFunc(history, func(r model.Rollout) bool { return r.State == model.Live && r.Version != "" })
		if i < 0 {
			return false, err
		}
		version = history[i].Version
	}
	last, err := f.findRelease(ctx, version)
	if shell.RefusedAs(err, access.ErrNotFound) {
		return false, nil
	}
	return releasefiles.HasGeneratedService(last), err
}
