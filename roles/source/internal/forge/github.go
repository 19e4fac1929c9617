// This file implements the API of GitHub and GitHub Enterprise, with a token or as an App.

package forge

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"
	sdk "github.com/google/go-github/v93/github"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

type gitHub struct {
	url       string // the API's URL, with a trailing slash
	transport http.RoundTripper
	now       func() time.Time
	token     func(context.Context, string) (string, error)

	app *gitHubApp // nil if the forge is accessed with a token instead of as an App
	mu  sync.Mutex
	// limiters has one limiter for each repository owner, because each App installation has its own rate limit. With a token there is only one,
	// under the key "".
	limiters map[string]*rateLimiter
}

func newGitHub(cfg config.Forge, transport http.RoundTripper, now func() time.Time, token func(context.Context, string) (string, error)) (*gitHub, error) {
	g := &gitHub{url: cfg.APIURL, transport: transport, now: now, token: token, limiters: map[string]*rateLimiter{}}
	switch web := strings.TrimSuffix(cfg.URL, "/"); {
	case g.url != "":
	case web == "" || web == "https://github.com":
		g.url = "https://api.github.com"
	default:
		g.url = web + "/api/v3"
	}
	g.url = strings.TrimSuffix(g.url, "/") + "/"
	if cfg.AppKey.IsZero() {
		return g, nil
	}
	key, err := readSecret(cfg.AppKey)
	if err != nil {
		return nil, err
	}
	g.app = &gitHubApp{id: cfg.AppID, now: now, url: g.url, installations: map[string]*installation{}}
	if g.app.key, err = jwt.ParseRSAPrivateKeyFromPEM([]byte(key)); err != nil {
		return nil, fmt.Errorf("app_key: could not parse private key: %w", err)
	}
	// Use a separate rate limiter for the GitHub App's token requests. Git fetches need those tokens even
	// after an installation has exhausted its API limit.
	g.app.transport = &rateLimiter{next: transport, now: now}
	g.token = g.app.token
	return g, nil
}

// gitHubClient returns a client for one operation. No field of ours may name its type, because the linker would then
// keep every method of the library.
func gitHubClient(url string, options ...sdk.ClientOptionsFunc) (*sdk.Client, error) {
	return sdk.NewClient(append(options, sdk.WithURLs(&url, &url), sdk.WithDisableRateLimitCheck())...)
}

type gitHubRepository struct {
	*sdk.Client
	owner, name string
}

func (g *gitHub) open(ctx context.Context, repo string) (r gitHubRepository, err error) {
	token, err := g.token(ctx, repo)
	if err != nil {
		return r, err
	}
	r.owner, r.name = ownerAndName(repo)
	r.Client, err = gitHubClient(g.url, sdk.WithTransport(g.limiterOf(r.owner)), sdk.WithAuthToken(token))
	return r, err
}

func (g *gitHub) limiterOf(owner string) *rateLimiter {
	owner = strings.ToLower(owner)
	if g.app == nil {
		owner = ""
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.limiters[owner] == nil {
		g.limiters[owner] = &rateLimiter{next: g.transport, now: g.now, paced: true}
	}
	return g.limiters[owner]
}

func gitHubError(answer *sdk.Response, err error) error {
	if answer == nil {
		return err
	}
	return refusal(answer.Response, err)
}

func gitHubPages[T any](read func(sdk.ListOptions) ([]T, *sdk.Response, error)) ([]T, error) {
	return allPages(func(page int) ([]T, int, error) {
		items, answer, err := read(sdk.ListOptions{Page: page, PerPage: pageSize})
		if err != nil {
			return nil, 0, gitHubError(answer, err)
		}
		return items, answer.NextPage, nil
	})
}

func (g *gitHub) RepositoryID(ctx context.Context, repo string) (string, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return "", err
	}
	found, answer, err := r.Repositories.Get(ctx, r.owner, r.name)
	return strconv.FormatInt(found.GetID(), 10), gitHubError(answer, err)
}

func (g *gitHub) Pulls(ctx context.Context, repo string) (pulls []Pull, err error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return nil, err
	}
	all, err := gitHubPages(func(page sdk.ListOptions) ([]*sdk.PullRequest, *sdk.Response, error) {
		return r.PullRequests.List(ctx, r.owner, r.name, &sdk.PullRequestListOptions{State: "open", Sort: "created", Direction: "asc", ListOptions: page})
	})
	if NotFound(err) { // GitHub answers 404 if pull requests are switched off.
		return nil, nil
	}
	for _, p := range all {
		head, base := p.GetHead(), p.GetBase()
		pulls = append(pulls, Pull{Commit: head.GetSHA(), PullRequest: model.PullRequest{
			Number: int64(p.GetNumber()), Title: p.GetTitle(), Author: p.GetUser().GetLogin(), Branch: head.GetRef(), Target: base.GetRef(),
			Fork: head.GetRepo() == nil || head.GetRepo().GetID() != base.GetRepo().GetID(), // a deleted fork has no repository
		}})
	}
	return pulls, err
}

func (g *gitHub) IsOpen(ctx context.Context, repo string, number int64) (bool, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return false, err
	}
	p, answer, err := r.PullRequests.Get(ctx, r.owner, r.name, int(number))
	if err = gitHubError(answer, err); statusOf(err) == http.StatusNotFound {
		return false, nil
	}
	return p.GetState() == "open", err
}

func (g *gitHub) SetStatus(ctx context.Context, repo, commit string, s Status) error {
	r, err := g.open(ctx, repo)
	if err != nil {
		return err
	}
	status := sdk.RepoStatus{State: new(string(s.State)), Description: &s.Description, Context: &s.Context}
	if s.URL != "" {
		status.TargetURL = &s.URL
	}
	_, answer, err := r.Repositories.CreateStatus(ctx, r.owner, r.name, commit, status)
	return gitHubError(answer, err)
}

func (g *gitHub) Statuses(ctx context.Context, repo, commit string) (map[string]Status, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return nil, err
	}
	all, err := gitHubPages(func(page sdk.ListOptions) ([]*sdk.RepoStatus, *sdk.Response, error) {
		combined, answer, err := r.Repositories.GetCombinedStatus(ctx, r.owner, r.name, commit, &page)
		if err != nil {
			return nil, answer, err
		}
		return combined.Statuses, answer, nil
	})
	newest := map[string]Status{}
	for _, s := range all {
		newest[s.GetContext()] = Status{Context: s.GetContext(), State: model.StatusState(s.GetState()), Description: s.GetDescription(), URL: s.GetTargetURL()}
	}
	return newest, err
}

func (g *gitHub) SetHook(ctx context.Context, repo, url, secret string) error {
	r, err := g.open(ctx, repo)
	if err != nil {
		return err
	}
	hooks, err := gitHubPages(func(page sdk.ListOptions) ([]*sdk.Hook, *sdk.Response, error) {
		return r.Repositories.ListHooks(ctx, r.owner, r.name, &page)
	})
	for _, h := range hooks {
		if err == nil && h.GetConfig().GetURL() == url {
			err = gitHubError(r.Repositories.DeleteHook(ctx, r.owner, r.name, h.GetID()))
		}
	}
	if err != nil || secret == "" {
		return err
	}
	_, answer, err := r.Repositories.CreateHook(ctx, r.owner, r.name, &sdk.Hook{
		Active: new(true), Events: []string{"push", "pull_request"}, Config: &sdk.HookConfig{URL: &url, ContentType: new("json"), Secret: &secret},
	})
	return gitHubError(answer, err)
}
