// This file serves POST /v1/hooks/NAME, which runs a hook module and starts the run that it returns.

package admission

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ErrHookFailed (FY-DEPLOY-004) means that the hook's module trapped, ran past its deadline or gave an invalid answer.
var ErrHookFailed = &access.Fault{
	Status: http.StatusBadGateway, Code: "FY-DEPLOY-004", Message: "the hook module failed",
	Hint: "no run was started; deploy a corrected module, then send the delivery again",
}

// Hooks serves the hook route.
type Hooks struct {
	Modules
	// Secret returns a hook's HMAC secret, or nil if it has none.
	Secret func(hook string) ([]byte, error)
	Submit func(ctx context.Context, spec runs.RunSpec, key string) (id string, created bool, err error)
	Logger *slog.Logger

	large chan struct{} // a semaphore that limits the large bodies in memory
}

// These parameters appear in the API's description.
var (
	signatureParameter = access.Header("X-Hub-Signature-256", "The HMAC of the body, instead of a token.")
)

// Route returns the API route POST /v1/hooks/{name}.
func (h Hooks) Route() access.Route {
	h.large = make(chan struct{}, maxLargeBodies)
	return access.Route{
		Doc: &access.Doc{
			Summary: "Call a hook module, with a token or a signature", Request: access.JSONOf[map[string]any](), Response: access.JSONOf[model.HookResult](),
			Parameters: []access.Parameter{signatureParameter},
		},
		Method: http.MethodPost, Pattern: "/v1/hooks/{name}", Permission: access.HookCall, Activity: access.Write, Handler: h,
		LargeBody: maxForm, Form: true,
	}
}

func (h Hooks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, result, err := h.deliver(r)
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, status, result)
}

// response is the same as guest.Response, but holds the run as a runner.RunSpec.
type response struct {
	Status  int           `json:"status"`
	Message string        `json:"message"`
	Run     *runs.RunSpec `json:"run"`
}

func (a response) check() error {
	switch class := a.Status / 100; {
	case a.Status != 0 && class != 2 && class != 4:
		return fmt.Errorf("the response's status %d is neither 2xx nor 4xx", a.Status)
	case a.Run == nil:
		return nil
	case class == 4:
		return fmt.Errorf("the response requests a run, but also rejects the webhook with status %d", a.Status)
	}
	if err := a.Run.Validate(); err != nil {
		return fmt.Errorf("the run in the response is invalid: %w", err)
	}
	return nil
}

func (h Hooks) deliver(r *http.Request) (status int, result model.HookResult, err error) {
	module := bundle.HookPrefix + r.PathValue("name")
	payload, err := h.payload(r)
	if err != nil {
		return 0, result, err
	}
	input, err := moduleInput(r.Header, payload)
	if err != nil {
		return 0, result, err
	}
	err = h.pinned(r.Context(), module, func(ctx context.Context, g *participant.Generation) error {
		if !slices.Contains(g.Manifest.Names(), module) {
			return access.ErrNotFound.Because("no module named %.80q is live", module).Hinted("see the live modules: forgeyard deploy status")
		}
		answer, err := call[response](ctx, h.Modules, g, module, input)
		if err == nil {
			err = answer.check()
		}
		if err != nil {
			return ErrHookFailed.Because("module %s failed: %s", module, store.Text(err.Error(), maxReason))
		}
		result = model.HookResult{Message: store.Text(answer.Message, maxReason), Revision: g.Identity.Revision}
		usual := http.StatusOK
		if answer.Run != nil {
			var created bool
			if result.Run, created, err = h.Submit(ctx, *answer.Run, deliveryKey(r, module, payload)); created {
				usual = http.StatusCreated
			}
		}
		status = cmp.Or(answer.Status, usual)
		return err
	})
	return status, result, err
}
