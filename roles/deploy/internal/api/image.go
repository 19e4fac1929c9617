// This file has the routes that upload a daemon binary (an image), and that pause and resume a rolling deployment.

package api

import (
	"context"
	"errors"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

var errMayNotReplace = &access.Fault{
	Status: http.StatusForbidden, Code: "FY-DEPLOY-016", Message: "deploying a daemon image needs the permission cluster.manage as well",
	Hint: "use a token that has both deploy.apply and cluster.manage",
}

// mayReplaceDaemons returns an error unless the caller has the permission access.ClusterManage. The permission
// deploy.apply is not enough to deploy a daemon binary, which runs without a sandbox and with the daemon's keys.
func mayReplaceDaemons(ctx context.Context) error {
	if !access.CallerOf(ctx).May(access.ClusterManage) {
		return errMayNotReplace
	}
	return nil
}

func (a *API) uploadImage(_ http.ResponseWriter, r *http.Request) (d model.ImageDocument, err error) {
	ctx := r.Context()
	if err := mayReplaceDaemons(ctx); err != nil {
		return d, err
	}
	if err := a.checkAvailable(ctx); err != nil {
		return d, err
	}
	blob, err := a.cfg.Blobs.Put(ctx, r.Body, artifact.Want{Limit: bundle.MaxImage})
	if err != nil {
		return d, err
	}
	access.Describe(ctx, "image/"+blob.Digest.String(), "")
	return model.ImageDocument{Header: header("Image"), Image: bundle.Digest(blob.Digest.String()), Size: blob.Size}, nil
}

// checkImage refuses a daemon binary that the caller may not deploy, or that is missing from the artifact store.
func (a *API) checkImage(ctx context.Context, image bundle.Digest) error {
	if err := mayReplaceDaemons(ctx); err != nil {
		return err
	}
	digest, err := artifactmodel.ParseDigest(string(image))
	if err != nil {
		return ErrArtifact.Because("the bundle is invalid: %v", err)
	}
	blob, err := a.cfg.Blobs.Stat(ctx, digest)
	switch {
	case errors.Is(err, artifact.ErrMissing):
		return ErrArtifact.Because("image %s was not uploaded", image.Short()).Hinted("send it to POST /v1/deploy/images first")
	case err == nil && blob.Size > bundle.MaxImage:
		return ErrArtifact.Because("the image has %d bytes; the limit is %d", blob.Size, bundle.MaxImage).Hinted("check that the file is the daemon's binary")
	}
	return err
}

func (a *API) pause(paused bool) func(http.ResponseWriter, *http.Request) (model.TargetDocument, error) {
	return func(_ http.ResponseWriter, r *http.Request) (d model.TargetDocument, err error) {
		ctx, by := r.Context(), ""
		t, err := a.find(ctx, r.PathValue("id"))
		if err != nil {
			return d, err
		}
		access.Describe(ctx, "deploy/"+t.ID, "it was "+string(t.State))
		if paused {
			by = caller(ctx)
		} else if err := mayReplaceDaemons(ctx); err != nil {
			return d, err
		}
		accepted, err := a.cfg.DB.Pause(ctx, t.ID, by)
		if err != nil {
			return d, err
		}
		if !accepted {
			return d, ErrNothingToDo.Because("deployment %s is not a rolling deployment in progress", t.ID)
		}
		a.cfg.Changed()
		t.PausedBy = by
		return document(t), nil
	}
}
