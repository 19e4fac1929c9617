// This file implements the API of Gitea and Forgejo.

package forge

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

type gitea struct {
	url       string
	transport http.RoundTripper
	token     func(context.Context, string) (string, error)
}

// These types have the fields of Gitea's documents that we read.
type (
	giteaPull struct {
		Number       int64
		Title, State string
		User         struct{ Login string }
		Head, Base   *giteaBranch
	}
	giteaBranch struct {
		Ref, SHA string
		RepoID   int64 `json:"repo_id"`
	}
	giteaStatus struct {
		ID                   int64
		Status               model.StatusState
		Context, Description string
		TargetURL            string `json:"target_url"`
	}
	giteaHook struct {
		ID     int64
		Config struct{ URL string }
	}
)

func (g gitea) RepositoryID(ctx context.Context, repo string) (string, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return "", err
	}
	var found struct{ ID int64 }
	if _, err := r.call(ctx, http.MethodGet, "", nil, &found); err != nil {
		return "", err
	}
	return strconv.FormatInt(found.ID, 10), nil
}

func (g gitea) Pulls(ctx context.Context, repo string) (pulls []Pull, err error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return nil, err
	}
	all, err := giteaPages[giteaPull](ctx, r, "/pulls", url.Values{"state": {"open"}, "sort": {"oldest"}})
	if statusOf(err) == http.StatusNotFound { // Gitea answers 404 for an empty repository, a mirror, or one with pull requests switched off.
		return nil, nil
	}
	for _, p := range all {
		if p.Head == nil || p.Base == nil || p.Head.SHA == "" {
			continue
		}
		// With Gitea's AGit workflow, anyone who can read a repository can open a pull request in it without a branch. Treat that as a fork.
		fork := p.Head.RepoID != p.Base.RepoID || strings.HasPrefix(p.Head.Ref, "refs/pull/")
		pulls = append(pulls, Pull{Commit: p.Head.SHA, PullRequest: model.PullRequest{
			Number: p.Number, Title: p.Title, Author: p.User.Login, Branch: p.Head.Ref, Target: p.Base.Ref, Fork: fork,
		}})
	}
	return pulls, err
}

func (g gitea) IsOpen(ctx context.Context, repo string, number int64) (bool, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return false, err
	}
	var p giteaPull
	if _, err = r.call(ctx, http.MethodGet, fmt.Sprint("/pulls/", number), nil, &p); NotFound(err) {
		return false, nil
	}
	return err == nil && p.State == "open", err
}

func (g gitea) SetStatus(ctx context.Context, repo, commit string, s Status) error {
	r, err := g.open(ctx, repo)
	if err != nil {
		return err
	}
	status := map[string]any{"state": s.State, "target_url": s.URL, "description": s.Description, "context": s.Context}
	_, err = r.call(ctx, http.MethodPost, "/statuses/"+url.PathEscape(commit), status, nil)
	return err
}

func (g gitea) Statuses(ctx context.Context, repo, commit string) (map[string]Status, error) {
	r, err := g.open(ctx, repo)
	if err != nil {
		return nil, err
	}
	all, err := giteaPages[giteaStatus](ctx, r, "/commits/"+url.PathEscape(commit)+"/statuses", url.Values{})
	newest, ids := map[string]Status{}, map[string]int64{}
	for _, s := range all {
		// Find the newest status by its ID, because the list is sorted by a time that has only whole seconds.
		if s.ID > ids[s.Context] {
			ids[s.Context], newest[s.Context] = s.ID, Status{
				Context: s.Context, State: s.Status, Description: s.Description, URL: s.TargetURL,
			}
		}
	}
	return newest, err
}

// SetHook replaces a webhook of the same URL, because Gitea does not change the secret of an existing one.
func (g gitea) SetHook(ctx context.Context, repo, target, secret string) error {
	r, err := g.open(ctx, repo)
	if err != nil {
		return err
	}
	hooks, err := giteaPages[giteaHook](ctx, r, "/hooks", url.Values{})
	for _, h := range hooks {
		if err == nil && h.Config.URL == target {
			_, err = r.call(ctx, http.MethodDelete, fmt.Sprint("/hooks/", h.ID), nil, nil)
		}
	}
	if err != nil || secret == "" {
		return err
	}
	_, err = r.call(ctx, http.MethodPost, "/hooks", map[string]any{
		"type": "gitea", "active": true, "events": []string{"push", "delete", "pull_request"},
		"config": map[string]string{"url": target, "content_type": "json", "secret": secret},
	}, nil)
	return err
}
