// This file tests scoped permissions against real data. Each request to a scoped route is first made with an
// out-of-scope token (the outsider), which must be refused or see nothing. It is then repeated with an in-scope token
// (the insider), whose response the caller gets.

package api

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

// token creates a service token.
func (w *world) token(name string, permissions ...access.Permission) string {
	return must(w.admin.CreateServiceToken(w.ctx, model.ServiceTokenRequest{Name: name, Permissions: permissions, TTLSeconds: 86400}))(w).Token
}

// limitedTo returns every permission that can be scoped, limited to the given resources. It adds run.read, which creating a release from a run needs.
func limitedTo(repository, project, environment string) []access.Permission {
	scopes := map[string]string{"repo": repository, "build": repository, "release": project, "env": environment, "secret": "repo/" + repository}
	limited := []access.Permission{access.RunRead}
	for _, p := range access.Permissions() {
		if area, _, _ := strings.Cut(string(p), "."); p.Limitable() && p != access.EnvPreview {
			limited = append(limited, p+access.Permission(":"+scopes[area]))
		}
	}
	return limited
}

// bearer sends a token with each request.
type bearer struct {
	token string
	next  http.RoundTripper
}

func (b bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+b.token)
	return b.next.RoundTrip(r)
}

// scoped is an HTTP transport for testing permission scopes. It sends each request twice: first with a
// token whose scope excludes the requested object, and then with one whose scope includes it.
type scoped struct {
	*checker
	next, outsider, insider http.RoundTripper
}

func (w *world) scoped(c *checker, next http.RoundTripper) scoped {
	return scoped{c, next,
		// These scopes are prefixes of the insider token's, and must not match them.
		bearer{w.token("outsider", limitedTo("acme/sho", "ap", "shop/prod")...), next},
		bearer{w.token("insider", append(limitedTo("acme/shop", "app/*", "shop/production"),
			access.ReleaseCreate+":shop/*", access.EnvPreview+":shop")...), next},
	}
}

func (s scoped) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	_, pattern := s.mux.Handler(r)
	scope := s.routes[pattern].Operation.Extensions["x-scope"]
	if scope == nil {
		return s.next.RoundTrip(r)
	}
	var body []byte
	if r.Body != nil {
		body, err = io.ReadAll(r.Body)
		require.NoError(s.t, err)
		require.NoError(s.t, r.Body.Close())
	}
	again := func() *http.Request {
		again := r.Clone(r.Context())
		if len(body) > 0 {
			again.Body = io.NopCloser(bytes.NewReader(body))
		}
		return again
	}
	answer, err := s.outsider.RoundTrip(again())
	require.NoError(s.t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(s.t, err)
	if pattern == "GET /v1/cli" { // This route returns the CLI binary, which cannot leak another project's data.
		assert.True(s.t, bytes.HasPrefix(text, []byte("\x7fELF")))
	} else if scope == "any" && answer.StatusCode < 300 {
		assert.NotRegexp(s.t, `shop|"app"|web-1`, string(text), "%s shows it to an outsider", pattern)
	} else {
		assert.Contains(s.t, string(text), access.ErrDenied.Code, "%s lets an outsider in", pattern)
	}
	if pattern == "GET /v1/hosts" { // Send this request without a scoped token, because other tests expect to see hosts that belong to no environment.
		return s.next.RoundTrip(again())
	}
	return s.insider.RoundTrip(again())
}

// askBeyondScopes checks that a caller with scoped permissions cannot reach other resources, either
// through settings or through list requests without a filter.
func askBeyondScopes(w *world) {
	as := func(permissions ...access.Permission) *client.Client {
		return must(client.NewWithTransport([]string{"http://localhost"}, bearer{w.token("limited", permissions...), w.Nodes[0].Client().Transport}))(w)
	}
	denied := func(why string) func(any, error) {
		return func(_ any, err error) { w.t.Helper(); assert.ErrorContains(w.t, err, why) }
	}
	ctx := w.ctx
	w.ok(w.admin.LabelHost(ctx, "bank-1", service.LabelRequest{Add: []string{"bank", "linux"}}))
	w.ok(w.admin.LabelHost(ctx, "stage-1", service.LabelRequest{Add: []string{"stage", "linux"}}))
	w.ok(w.admin.SetEnvironment(ctx, service.Settings{Name: "bank/production", Hosts: []string{"bank"}}))
	team := as("env.manage:shop", "env.read:shop", "env.deploy:shop/staging")
	w.ok(team.SetEnvironment(ctx, service.Settings{Name: "shop/staging", Hosts: []string{"stage"}, Follow: "shop/beta"}))
	denied("`follow` deploys automatically")(team.SetEnvironment(ctx, service.Settings{Name: "shop/live", Hosts: []string{"stage"}, Follow: "shop/beta"}))
	denied("host bank-1 belongs to")(team.SetEnvironment(ctx, service.Settings{Name: "shop/staging", Hosts: []string{"linux"}}))
	denied("concerns the whole fleet")(team.LabelHost(ctx, "bank-1", service.LabelRequest{Add: []string{"stage"}}))
	if hosts := must(team.Hosts(ctx))(w).Hosts; assert.Len(w.t, hosts, 1) {
		assert.Equal(w.t, "stage-1", hosts[0].Name)
	}
	assert.Len(w.t, must(team.Environments(ctx))(w).Environments, 1)

	const shop = "acme/shop"
	owner := as("repo.manage:acme/*", "build.read:acme/*", "build.start:acme/shop", "release.read:app", "release.create:app", "release.promote:app/beta")
	releases := func(project, channel string) source.RightsRequest {
		return source.RightsRequest{Releases: &[]source.ReleaseRight{{Refs: source.DefaultBranch, Project: project, Channel: channel}}}
	}
	w.ok(owner.AddRepository(ctx, source.AddRequest{Forge: "work", Name: shop}))
	w.ok(owner.SetRepositoryRights(ctx, shop, releases("app", "beta")))
	denied("for app/stable")(owner.SetRepositoryRights(ctx, shop, releases("app", "stable")))
	denied("for bank")(owner.SetRepositoryRights(ctx, shop, releases("bank", "")))
	denied("for all repositories")(owner.SetRepositoryRights(ctx, shop, source.RightsRequest{Pool: new("trusted")}))
	denied("bank/keys")(owner.SetRepositoryRights(ctx, shop, source.RightsRequest{Submodules: &[]string{"bank/keys"}}))
	w.Await("the first poll", func() bool { return must(owner.Repository(ctx, shop))(w).PolledAt != nil })
	id := must(owner.StartBuild(ctx, "", source.StartRequest{Repository: shop, Ref: "main"}))(w).ID
	assert.True(w.t, slices.ContainsFunc(must(owner.Builds(ctx, client.BuildFilter{}))(w).Builds, func(b source.Build) bool { return b.ID == id }))
	assert.NotEmpty(w.t, must(owner.Releases(ctx, "", client.Page{}))(w).Releases)
	assert.NotEmpty(w.t, must(owner.Channels(ctx, ""))(w).Channels)
	w.ok(w.api.Builds(ctx, client.BuildFilter{})) // The test's client also repeats this request with a token whose scopes do not match.
	w.ok(w.api.Releases(ctx, "", client.Page{}))
	w.ok(w.admin.SetRepositoryRights(ctx, shop, source.RightsRequest{Pool: new("sandbox"), Secrets: &[]source.SecretRight{}}))
	w.ok(owner.RemoveRepository(ctx, shop))
	again := must(owner.AddRepository(ctx, source.AddRequest{Forge: "work", Name: shop}))(w).Rights
	assert.Equal(w.t, "sandbox", again.Pool, "removing and adding sheds no pool")
	assert.Empty(w.t, again.Secrets, "and gains no secrets")
	w.ok(w.api.RemoveRepository(ctx, shop))
}

func askPreviews(w *world) {
	w.ok(w.api.Preview(w.ctx, "shop/pr-1"))
	_, err := w.api.ShipPreview(w.ctx, "shop/pr-1", service.PreviewRequest{Version: "1" + service.PreviewSuffix})
	assert.ErrorContains(w.t, err, "has a template")
	_, err = w.api.DeletePreview(w.ctx, "shop/pr-1", service.PreviewDeletion{})
	assert.ErrorContains(w.t, err, "has a template")
	const name = "shop/production" // It does not exist yet.
	w.ok(w.api.StagingCopy(w.ctx, name))
	w.ok(w.api.DeleteCopy(w.ctx, name, service.CopyDeletion{Copies: []string{name}}))
	_, err = w.api.Refill(w.ctx, name, service.RefillRequest{
		Copies: []service.RefilledCopy{{Name: name}},
	})
	assert.ErrorContains(w.t, err, "no environment")
}
