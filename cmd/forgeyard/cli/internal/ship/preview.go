// This file ships a version to a preview, and erases one. The daemon takes the steps, and this only follows them.

package ship

import (
	"cmp"
	"context"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (f fleet) readPreview(ctx context.Context) (model.Preview, error) {
	return shell.Call1(ctx, f.API, (*client.Client).Preview, f.environment)
}

// settle waits until a preview is at rest, or only an absent host is missing.
func (f fleet) settle(ctx context.Context) (p model.Preview, err error) {
	err = f.poll(ctx, func() (bool, string, error) {
		if p, err = retrying(ctx, f, f.readPreview); err != nil {
			return false, "", err
		}
		if p.Rollout != "" && f.User != nil {
			if r, err := f.readRollout(ctx, p.Rollout); err == nil {
				f.User.ShowMigration(ctx, r)
			}
		}
		return p.IsAtRest() || p.AwaitsHost, p.Doing, nil
	})
	return p, err
}

// Erase erases a preview, which need not exist.
func (s Shipper) Erase(ctx context.Context, name string, in model.PreviewDeletion) (model.Preview, error) {
	f := fleet{Shipper: s, environment: name}
	_, err := retrying(ctx, f, func(ctx context.Context) (model.Preview, error) {
		return shell.Call2(ctx, f.API, (*client.Client).DeletePreview, name, in)
	})
	if err != nil {
		return model.Preview{}, err
	}
	return f.settle(ctx)
}

// RunPreview returns nil only if the preview runs the request's version. With `fresh` it gets new data.
func (s Shipper) RunPreview(ctx context.Context, request Request, fresh bool) (model.Preview, error) {
	f := fleet{Shipper: s, environment: request.Environment}
	p, err := f.readPreview(ctx)
	if err != nil {
		return p, err
	}
	commit := cmp.Or(request.Commit, &release.Commit{})
	in := model.PreviewRequest{Commit: commit.ID, Pipeline: commit.Pipeline, Began: p.Now}
	if p.Settings != nil { // Otherwise the daemon explains that there is no template.
		request.Sources.Generate = lacksServiceFile(request, &model.Environment{Settings: *p.Settings})
		r, err := createRelease(ctx, f, plan{Request: request, settings: *p.Settings, isPreview: true})
		if in.Version = r.Version; err != nil {
			return p, err
		}
	}
	for {
		if p, err = f.settle(ctx); err == nil && fresh && p.State == model.CopyReady {
			_, err = s.Erase(ctx, f.environment, model.PreviewDeletion{Returns: true})
		}
		if err != nil {
			return p, err
		}
		var asked model.Preview
		asked, err = retrying(ctx, f, func(ctx context.Context) (model.Preview, error) {
			return shell.Call2(ctx, f.API, (*client.Client).ShipPreview, f.environment, in)
		})
		if err == nil {
			return f.conclude(ctx, asked.Serial)
		}
		// Another request may have come first, or this one's first attempt, whose answer was lost.
		if now, _ := f.readPreview(ctx); now.Serial <= p.Serial || !shell.RefusedAs(err, model.ErrState) {
			return p, err
		}
	}
}

func (f fleet) conclude(ctx context.Context, serial int64) (model.Preview, error) {
	p, err := f.settle(ctx)
	switch reason := strings.TrimSpace(p.Failure); {
	case err != nil:
		return p, err
	case reason != "" && p.State == model.CopyReady:
		return p, model.ErrPreview.Because("%s", reason).
			Hinted("its earlier version still runs; see: forgeyard env logs %s", p.Name)
	case reason != "":
		return p, model.ErrPreview.Because("%s", reason).Hinted("nothing of it was kept; fix that, and ship again")
	case p.State != model.CopyReady && p.Serial > serial:
		return p, model.ErrPreview.Because("%s was deleted meanwhile", p.Name)
	}
	return p, nil
}
