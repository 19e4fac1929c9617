// POST /v1/hooks/NAME: authenticating a webhook, running its module, and starting the run that it asks for.

package admission

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/store"
)

// The faults of a hook.
var (
	ErrHookFailed = &access.Fault{
		Status: http.StatusBadGateway, Code: "FY-DEPLOY-004", Message: "the hook module failed",
		Hint: "no run was started; deploy a corrected module, then send the delivery again",
	}
	ErrSignature = &access.Fault{
		Status: http.StatusUnauthorized, Code: "FY-DEPLOY-008", Message: "the signature does not match the hook's secret",
		Hint: "X-Hub-Signature-256 is sha256= and the hex HMAC-SHA256 of the body, keyed with the secret in deploy.hook_keys",
	}
)

const signatureHeader = "X-Hub-Signature-256"

// HookResult is the answer of a hook.
type HookResult struct {
	Message  string        `json:"message,omitempty"`
	Run      string        `json:"run,omitempty"` // id of the run that the delivery started
	Revision bundle.Digest `json:"revision"`      // of the module that answered
}

// Hooks serves the hook route.
type Hooks struct {
	Modules
	// Secret returns a hook's HMAC secret; nil when it has none.
	Secret func(hook string) ([]byte, error)
	Submit func(ctx context.Context, spec runner.RunSpec, key string) (id string, created bool, err error)
	Logger *slog.Logger
}

// Route is the hook route.
func (h Hooks) Route() access.Route {
	return access.Route{Method: http.MethodPost, Pattern: "/v1/hooks/{name}", Permission: access.HookCall, Activity: access.Write, Handler: h}
}

// Authenticate implements access.Authenticator: a correct signature stands for the permission to call this one hook.
func (h Hooks) Authenticate(r *http.Request) (access.Caller, bool, error) {
	signature, name := r.Header.Get(signatureHeader), r.PathValue("name")
	if signature == "" {
		return access.Caller{}, false, nil
	}
	secret, err := h.Secret(name)
	if err != nil {
		h.Logger.Error("a hook's secret cannot be read", "hook", name, "error", err)
		return access.Caller{}, true, err
	}
	if secret == nil && r.Header.Get("Authorization") != "" {
		return access.Caller{}, false, nil
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return access.Caller{}, true, err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	mac := hmac.New(sha256.New, secret)
	mac.Write(body)
	if secret == nil || !hmac.Equal([]byte(strings.ToLower(signature)), []byte("sha256="+hex.EncodeToString(mac.Sum(nil)))) {
		return access.Caller{}, true, ErrSignature
	}
	return access.NewCaller(access.BySignature, bundle.HookPrefix+name, "", access.HookCall), true, nil
}

func (h Hooks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, result, err := h.deliver(r)
	if err != nil {
		access.WriteError(w, err)
		return
	}
	access.WriteJSON(w, status, result)
}

// response is guest.Response with the runner's own type.
type response struct {
	Status  int             `json:"status"`
	Message string          `json:"message"`
	Run     *runner.RunSpec `json:"run"`
}

func (a response) check() error {
	switch class := a.Status / 100; {
	case a.Status != 0 && class != 2 && class != 4:
		return fmt.Errorf("its status %d is neither 2xx nor 4xx", a.Status)
	case a.Run == nil:
		return nil
	case class == 4:
		return fmt.Errorf("it asks for a run and refuses with status %d", a.Status)
	}
	if err := a.Run.Validate(); err != nil {
		return fmt.Errorf("its run is invalid: %w", err)
	}
	return nil
}

func (h Hooks) deliver(r *http.Request) (status int, result HookResult, err error) {
	module := bundle.HookPrefix + r.PathValue("name")
	body, err := io.ReadAll(r.Body)
	switch {
	case err != nil:
		return 0, result, err
	case len(body) > 0 && !json.Valid(body):
		return 0, result, access.ErrBadRequest.Because("the body is not JSON")
	}
	delivery := guest.Delivery{Headers: publicHeaders(r.Header), Body: body}
	err = h.pinned(r.Context(), module, func(ctx context.Context, g *participant.Generation) error {
		if !slices.Contains(g.Manifest.Names(), module) {
			return access.ErrNotFound.Because("no module %.80q is live", module).Hinted("see the live modules: forgeyard deploy status")
		}
		answer, err := call[guest.Delivery, response](ctx, h.Modules, g, module, delivery)
		if err == nil {
			err = answer.check()
		}
		if err != nil {
			return ErrHookFailed.Because("module %s failed: %s", module, store.Text(err.Error(), maxReason))
		}
		result = HookResult{Message: store.Text(answer.Message, maxReason), Revision: g.Identity.Revision}
		usual := http.StatusOK
		if answer.Run != nil {
			var created bool
			if result.Run, created, err = h.Submit(ctx, *answer.Run, deliveryKey(r, module, body)); created {
				usual = http.StatusCreated
			}
		}
		status = cmp.Or(answer.Status, usual)
		return err
	})
	return status, result, err
}

// deliveryKey makes a redelivery return the first run. A signed request without a delivery id is known by its body.
func deliveryKey(r *http.Request, module string, body []byte) string {
	id := cmp.Or(r.Header.Get("X-GitHub-Delivery"), r.Header.Get("X-Gitea-Delivery"), r.Header.Get(runner.IdempotencyHeader))
	if id == "" {
		if access.CallerOf(r.Context()).Means != access.BySignature {
			return ""
		}
		id = string(body)
	}
	return "hook:" + bundle.DigestOf([]byte(module+" "+id)).Hex()
}

// publicHeaders leaves out whatever may be a credential.
func publicHeaders(header http.Header) map[string]string {
	out := map[string]string{}
	for name, values := range header {
		name = strings.ToLower(name)
		if !slices.ContainsFunc([]string{"authorization", "cookie", "signature", "token", "secret"}, func(word string) bool { return strings.Contains(name, word) }) {
			out[name] = strings.Join(values, ", ")
		}
	}
	return out
}
