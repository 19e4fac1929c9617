// This file authenticates, reads and deduplicates the webhooks of GitHub, Gitea and GitLab.

package admission

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/internal/hooksig"
	"github.com/forgeyard/forgeyard/roles/runner"
)

const (
	maxPayload = 25 << 20       // the maximum size of the JSON, in bytes; GitHub sends no more
	maxForm    = 2 * maxPayload // the maximum size of a form, whose percent-encoding makes the payload longer
	// A signature can be checked only after the body is read, so anybody can make the daemon hold a body in memory. Only
	// this many bodies larger than access.MaxBody are in memory at a time; other requests wait.
	maxLargeBodies = 4

	jsonType = "application/json"
	formType = "application/x-www-form-urlencoded"
)

// ErrSignature (FY-DEPLOY-008) means that the sender does not know the hook's secret.
var ErrSignature = &access.Fault{
	Status: http.StatusUnauthorized, Code: "FY-DEPLOY-008", Message: "the signature does not match the hook's secret",
	Hint: "X-Hub-Signature-256 is sha256= and the hex HMAC-SHA256 of the body, keyed with the secret in deploy.hook_keys; X-Gitlab-Token is that secret itself",
}

var errContentType = &access.Fault{
	Status: http.StatusUnsupportedMediaType, Code: "FY-API-011",
	Message: "the body must be JSON; a form is accepted only from a sender with a secret or a token",
	Hint:    "send Content-Type: " + jsonType + ", or " + formType + " with the JSON in the field payload",
}

// Authenticate implements access.Authenticator. A sender that knows a hook's secret may call only that hook.
func (h Hooks) Authenticate(r *http.Request) (access.Caller, bool, error) {
	proof, name := hooksig.Of(r.Header), r.PathValue("name")
	if proof.Signature == "" && (proof.Token == "" || r.Header.Get("Authorization") != "") {
		return access.Caller{}, false, nil
	}
	secret, err := h.Secret(name)
	switch {
	case err != nil:
		h.Logger.Error("a hook's secret cannot be read", "hook", name, "error", err)
		return access.Caller{}, true, err
	case secret == nil && r.Header.Get("Authorization") != "":
		return access.Caller{}, false, nil
	case secret == nil:
		return access.Caller{}, true, ErrSignature
	}
	var body []byte
	if proof.Signature != "" {
		if body, err = h.body(r); err != nil {
			return access.Caller{}, true, err
		}
	}
	if valid, _ := proof.Verify(secret, bytes.NewReader(body)); !valid { // Reading from memory cannot fail.
		return access.Caller{}, true, ErrSignature
	}
	return access.NewCaller(access.BySignature, bundle.HookPrefix+name, "", access.HookCall), true, nil
}

// heldBody replaces a request's body after it has been read into memory, so that it is not read twice.
type heldBody struct {
	io.ReadCloser
	content []byte
}

// body reads the request's body once. A large body occupies one of the maxLargeBodies slots until the request finishes.
func (h Hooks) body(r *http.Request) ([]byte, error) {
	if held, ok := r.Body.(heldBody); ok {
		return held.content, nil
	}
	var content bytes.Buffer
	if _, err := content.ReadFrom(io.LimitReader(r.Body, access.MaxBody+1)); err != nil {
		return nil, err
	}
	if content.Len() > access.MaxBody {
		select {
		case h.large <- struct{}{}:
			context.AfterFunc(r.Context(), func() { <-h.large })
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
		content.Grow(int(min(max(r.ContentLength, 0), maxForm)))
		if _, err := content.ReadFrom(r.Body); err != nil {
			return nil, err
		}
	}
	r.Body = heldBody{r.Body, content.Bytes()}
	return content.Bytes(), nil
}

// payload returns the JSON of an authenticated request; it is empty without a body.
func (h Hooks) payload(r *http.Request) ([]byte, error) {
	payload, err := h.body(r)
	if err != nil || len(payload) == 0 {
		return nil, err
	}
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")) // Ignore the error, because an invalid media type matches no case below.
	switch means := access.CallerOf(r.Context()).Means; {
	case kind == jsonType, means == access.BySocket && kind != formType:
	// Accept a form only with a signature or a token, to prevent CSRF. Another website can make a browser send a form, but cannot add either of those.
	case kind != formType, means != access.BySignature && means != access.ByToken && means != access.BySocket:
		return nil, errContentType
	case !json.Valid(payload): // Parse the body as a form only if it is not JSON, because `curl -d` labels JSON as a form too.
		form, err := url.ParseQuery(string(payload))
		if payload = []byte(form.Get("payload")); err != nil || len(payload) == 0 {
			return nil, access.ErrBadRequest.Because("the body is neither JSON nor a form with the field payload")
		}
	}
	switch {
	case len(payload) > maxPayload:
		return nil, access.ErrTooLarge.Because("the payload is larger than %d bytes", maxPayload)
	case !json.Valid(payload):
		return nil, access.ErrBadRequest.Because("the body is not JSON")
	}
	return payload, nil
}

// moduleInput returns the JSON of a guest.Delivery. The body comes last and unchanged, so that the hook module need not parse it twice.
func moduleInput(header http.Header, payload []byte) ([]byte, error) {
	headers, err := json.Marshal(publicHeaders(header))
	if len(payload) == 0 {
		return slices.Concat([]byte(`{"headers":`), headers, []byte("}")), err
	}
	return slices.Concat([]byte(`{"headers":`), headers, []byte(`,"body":`), payload, []byte("}")), err
}

// deliveryKey returns an idempotency key for a webhook, so that delivering it again starts no second run.
// The key is normally derived from the delivery ID. It is derived from the payload for a signed request that
// has no such ID. The payload is also used for Gitea, whose Replay button resends a payload under a new ID.
func deliveryKey(r *http.Request, module string, payload []byte) string {
	id := []byte(cmp.Or(r.Header.Get("X-GitHub-Delivery"), r.Header.Get("X-Gitea-Delivery"), r.Header.Get(runner.IdempotencyHeader)))
	switch event := r.Header.Get("X-Gitea-Event"); {
	case event != "":
		id = slices.Concat([]byte(event+" "), payload)
	case len(id) > 0:
	case access.CallerOf(r.Context()).Means == access.BySignature:
		id = payload
	default:
		return ""
	}
	return "hook:" + bundle.DigestOf(slices.Concat([]byte(module+" "), id)).Hex()
}

// publicHeaders returns the headers without any that may hold a credential.
func publicHeaders(header http.Header) map[string]string {
	out := map[string]string{}
	for name, values := range header {
		name = strings.ToLower(name)
		if !slices.ContainsFunc([]string{"authorization", "cookie", "signature", "token", "secret"},
			func(word string) bool { return strings.Contains(name, word) }) {
			out[name] = strings.Join(values, ", ")
		}
	}
	return out
}
