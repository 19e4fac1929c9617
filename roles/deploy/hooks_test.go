// This test sends webhooks in the formats of GitHub, Gitea and GitLab.

package deploy_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

const (
	signatureHeader = "X-Hub-Signature-256"
	formType        = "application/x-www-form-urlencoded"
)

// push calls the hook named push. If the call fails, the result's Message holds the response body.
func (a api) push(body string, header ...string) (status int, r model.HookResult) {
	status, text := a.do(http.MethodPost, "/v1/hooks/push", []byte(body), header...)
	if status/100 != 2 || json.Unmarshal([]byte(text), &r) != nil {
		r.Message = text
	}
	return status, r
}

func TestWebhookOfEachForgeStartsARun(t *testing.T) {
	s := newStandalone(t, "")
	s.deploy(answering("hook.push", `{"run":`+aRun+`}`))
	runs := map[string]string{}
	starts := func(run, body string, header ...string) {
		t.Helper()
		status, r := s.push(body, header...)
		if first, repeated := runs[run]; repeated {
			require.Equal(t, http.StatusOK, status, r.Message)
			require.Equal(t, first, r.Run)
			return
		}
		require.Equal(t, http.StatusCreated, status, r.Message)
		runs[run] = r.Run
	}
	form := func(payload string) string { return url.Values{"payload": {payload}}.Encode() }
	gitea := func(event, id, body string) []string {
		return []string{signatureHeader, sign(hookSecret, body), "X-Gitea-Event", event, "X-Gitea-Delivery", id, "X-GitHub-Delivery", id}
	}
	const a, b = `{"ref":"a & b"}`, `{"ref":"b"}`
	starts("gitea", a, gitea("push", "1", a)...)
	starts("gitea", a, gitea("push", "replay", a)...)
	starts("gitea", form(a), append(gitea("push", "as a form", form(a)), "Content-Type", formType)...)
	starts("gitea, another push", b, gitea("push", "2", b)...)
	starts("gitea, another event", b, gitea("create", "3", b)...)
	starts("github", form(a), signatureHeader, sign(hookSecret, form(a)), "X-GitHub-Delivery", "4", "Content-Type", formType)
	starts("gitlab", a, "X-Gitlab-Token", hookSecret, "Idempotency-Key", "5")
	starts("gitlab", a, "X-Gitlab-Token", hookSecret, "Idempotency-Key", "5")
	starts("older gitlab", b, "X-Gitlab-Token", hookSecret)
	starts("older gitlab", b, "X-Gitlab-Token", hookSecret, "Content-Type", formType) // JSON with a form's content type, as curl -d sends it

	tooLarge := `"` + strings.Repeat("x", 25<<20) + `"`
	for want, request := range map[string][]string{
		"401 .*FY-DEPLOY-008":            {a, "X-Gitlab-Token", "guess"},
		"401 .*does not match":           {form(a), signatureHeader, sign("guess", a), "Content-Type", formType},
		"415 .*the body must be JSON":    {form(a), "Content-Type", formType}, // an unsigned form post, which any website could make a browser send
		"415 .*FY-API-011":               {a, "Content-Type", "text/plain"},
		"400 .*with the field payload":   {"other=1", "X-Gitlab-Token", hookSecret, "Content-Type", formType},
		"400 .*the body is not JSON":     {form("{"), "X-Gitlab-Token", hookSecret, "Content-Type", formType},
		"413 .*larger than 26214400 byt": {tooLarge, signatureHeader, sign(hookSecret, tooLarge)},
	} {
		status, r := s.push(request[0], request[1:]...)
		require.Regexp(t, want, fmt.Sprint(status, " ", r.Message))
	}
	for range 5 { // Send five large bodies, which is more than may be in memory at once.
		status, _ := s.push(tooLarge[:1<<20+1], signatureHeader, sign("guess", a))
		require.Equal(t, http.StatusUnauthorized, status)
	}
	require.Len(t, strings.Fields(s.cli("run list -o name").succeeded()), len(runs))
}
