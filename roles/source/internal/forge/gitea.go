// This file implements the API of Gitea and Forgejo.

package forge

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	sdk "gitea.dev/sdk"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

type gitea struct {
	url       string
	transport http.RoundTripper
	token     func(context.Context, string) (string, error)
}

// giteaRepository is a Gitea client with the current token of one repository.
type giteaRepository struct {
	*sdk.Client
	owner, name string
}

func (g gitea) open(ctx context.Context, repo string) (r giteaRepository, err error) {
	token, err := g.token(ctx, repo)
	if err != nil {
		return r, err
	}
	r.owner, r.name = ownerAndName(repo)
	// An empty version keeps the library from asking for the server's version before each call.
	r.Client, err = sdk.NewClient(g.url, sdk.SetHTTPClient(&http.Client{Transport: g.transport}),
		sdk.SetToken(token), sdk.SetGiteaVersion(""))
	return r, err
}

func giteaError(answer *sdk.Response, err error) error {
	if answer == nil {
		return err
	}
	return refusal(answer.Response, err)
}

// giteaPages reads all pages of a list. Gitea may return shorter pages than requested, so only its pagination links show where the list ends.
func giteaPages[T any](read func(sdk.ListOptions) ([]T, *sdk.Response, error)) ([]T, error) {
	return allPages(func(page int) ([]T, int, error) {
		items, answer, err := read(sdk.ListOptions{Page: page, PageSize: pageSize})
		switch {
		case err != nil:
			return nil, 0, giteaError(answer, err)
		case answer.Header.Get("Link") == "" && len(items) > 0 && answer.Header.Get("X-Total-Count") == "":
			return items, page + 1, nil
		}
		return items, answer.NextPage, nil
	})
}

func (g gitea) RepositoryID(ctx context.Context, repo string) (string, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return "", err
	}
	found, answer, err := r.Repositories.GetRepo(ctx, r.owner, r.name)
	if err != nil {
		return "", giteaError(answer, err)
	}
	return strconv.FormatInt(found.ID, 10), nil
}

func (g gitea) Pulls(ctx context.Context, repo string) (pulls []Pull, err error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return nil, err
	}
	all, err := giteaPages(func(page sdk.ListOptions) ([]*sdk.PullRequest, *sdk.Response, error) {
		return r.PullRequests.ListRepoPullRequests(ctx, r.owner, r.name,
			sdk.ListPullRequestsOptions{ListOptions: page, State: sdk.StateOpen, Sort: "oldest"})
	})
	if statusOf(err) == http.StatusNotFound { // Gitea answers 404 for an empty repository, a mirror, or one with pull requests switched off.
		return nil, nil
	}
	for _, p := range all {
		if p == nil || p.Head == nil || p.Base == nil || p.Head.Sha == "" {
			continue
		}
		// With Gitea's AGit workflow, anyone who can read a repository can open a pull request in it without a branch. Treat that as a fork.
		fork := p.Head.RepoID != p.Base.RepoID || strings.HasPrefix(p.Head.Ref, "refs/pull/")
		pull := Pull{Commit: p.Head.Sha, PullRequest: model.PullRequest{Number: p.Index, Title: p.Title, Branch: p.Head.Ref, Target: p.Base.Ref, Fork: fork}}
		if p.Poster != nil {
			pull.Author = p.Poster.UserName
		}
		pulls = append(pulls, pull)
	}
	return pulls, err
}

func (g gitea) IsOpen(ctx context.Context, repo string, number int64) (bool, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return false, err
	}
	p, answer, err := r.PullRequests.GetPullRequest(ctx, r.owner, r.name, number)
	if err = giteaError(answer, err); statusOf(err) == http.StatusNotFound {
		return false, nil
	}
	return err == nil && p.State == sdk.StateOpen, err
}

func (g gitea) SetStatus(ctx context.Context, repo, commit string, s Status) error {
	r, err := g.open(ctx, repo)
	if err != nil {
		return err
	}
	_, answer, err := r.Repositories.CreateStatus(ctx, r.owner, r.name, commit, sdk.CreateStatusOption{
		State: sdk.StatusState(s.State), TargetURL: s.URL, Description: s.Description, Context: s.Context,
	})
	return giteaError(answer, err)
}

func (g gitea) Statuses(ctx context.Context, repo, commit string) (map[string]Status, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return nil, err
	}
	all, err := giteaPages(func(page sdk.ListOptions) ([]*sdk.Status, *sdk.Response, error) {
		return r.Repositories.ListStatuses(ctx, r.owner, r.name, commit, sdk.ListStatusesOption{ListOptions: page})
	})
	newest, ids := map[string]Status{}, map[string]int64{}
	for _, s := range all {
		if s != nil && s.ID > ids[s.Context] { // Find the newest status by its ID, because the list is sorted by a time that has only whole seconds.
			ids[s.Context], newest[s.Context] = s.ID, Status{
				Context: s.Context, State: model.StatusState(s.State), Description: s.Description, URL: s.TargetURL,
			}
		}
	}
	return newest, err
}

// SetHook replaces a webhook of the same URL, because Gitea does not change the secret of an existing one.
func (g gitea) SetHook(ctx context.Context, repo, url, secret string) error {
	r, err := g.open(ctx, repo)
	if err != nil {
		return err
	}
	hooks, err := giteaPages(func(page sdk.ListOptions) ([]*sdk.Hook, *sdk.Response, error) {
		return r.Hooks.ListRepoHooks(ctx, r.owner, r.name, sdk.ListHooksOptions{ListOptions: page})
	})
	for _, h := range hooks {
		if err == nil && h != nil && h.Config["url"] == url {
			err = giteaError(r.Hooks.DeleteRepoHook(ctx, r.owner, r.name, h.ID))
		}
	}
	if err != nil || secret == "" {
		return err
	}
	_, answer, err := r.Hooks.CreateRepoHook(ctx, r.owner, r.name, sdk.CreateHookOption{
		Type: sdk.HookTypeGitea, Active: true, Events: []string{"push", "delete", "pull_request"},
		Config: map[string]string{"url": url, "content_type": "json", "secret": secret},
	})
	return giteaError(answer, err)
}
