// Package forge talks to the servers that hold repositories: where a repository is, its pull requests, commit statuses
// and webhooks.
package forge

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// Pull is an open pull request.
type Pull struct {
	model.PullRequest
	Commit string // the head commit of the pull request
}

// Status is a commit status as a forge holds it.
type Status struct {
	Context     string
	State       model.StatusState
	Description string
	URL         string
}

// API is the forge's HTTP API for pull requests, commit statuses and webhooks.
type API interface {
	// RepositoryID returns the repository's id, which stays the same when it is renamed.
	RepositoryID(ctx context.Context, repo string) (string, error)
	// Pulls returns every open pull request, or an error.
	Pulls(ctx context.Context, repo string) ([]Pull, error)
	// IsOpen reports whether one pull request is open.
	IsOpen(ctx context.Context, repo string, number int64) (bool, error)
	SetStatus(ctx context.Context, repo, commit string, s Status) error
	// Statuses returns the newest status of each context (the name of a check).
	Statuses(ctx context.Context, repo, commit string) (map[string]Status, error)
	// SetHook creates or updates the repository's webhook for the given URL. If the secret is empty, it removes the webhook.
	SetHook(ctx context.Context, repo, url, secret string) error
}

// Forge provides access to one configured forge, such as a GitHub or Gitea server.
type Forge struct {
	Name string
	Poll time.Duration
	API  API // nil for plain Git
	// Rationed means that the forge has strict limits on requests and commit statuses, so as few as possible are sent.
	Rationed bool

	cfg   config.Forge
	base  string // what comes before a repository's name in its URL
	token func(ctx context.Context, repo string) (string, error)
	user  string
}

const (
	defaultPoll = time.Minute
	pageSize    = 100
	maxPages    = 200 // a limit on pages, in case a server's list never ends
)

// New makes a forge. The forge's secrets are read now to validate them, and again at each use, so a renewed file needs no restart.
func New(cfg config.Forge, transport http.RoundTripper, now func() time.Time) (*Forge, error) {
	f := &Forge{Name: cfg.Name, Poll: cmp.Or(cfg.Poll, defaultPoll), cfg: cfg, base: cfg.URL, user: cmp.Or(cfg.User, "x-access-token")}
	for _, ref := range []config.SecretRef{cfg.Token, cfg.Secret} {
		if _, err := readSecret(ref); err != nil {
			return nil, err
		}
	}
	f.token = func(context.Context, string) (string, error) { return readSecret(cfg.Token) }
	switch cfg.Kind {
	case config.GiteaForge:
		f.API = gitea{url: cfg.URL, transport: &rateLimiter{next: transport, now: now}, token: f.token}
	case config.GitHubForge:
		f.base = cmp.Or(cfg.URL, "https://github.com")
		api, err := newGitHub(cfg, transport, now, f.token)
		if err != nil {
			return nil, err
		}
		f.API, f.token, f.Rationed = api, api.token, true
	}
	if !strings.HasSuffix(f.base, "/") && !strings.HasSuffix(f.base, ":") {
		f.base += "/"
	}
	return f, nil
}

// readSecret returns "" for a reference that is not set.
func readSecret(ref config.SecretRef) (string, error) {
	if ref.IsZero() {
		return "", nil
	}
	raw, err := ref.Read()
	text := strings.TrimSpace(string(userinput.Text(raw)))
	if err == nil && text == "" {
		err = fmt.Errorf("%s is empty", ref)
	}
	return text, err
}

// HookSecret returns the secret of the forge's webhooks; "" if it has none.
func (f *Forge) HookSecret() (string, error) { return readSecret(f.cfg.Secret) }

// URL is where git fetches a repository.
func (f *Forge) URL(repo string) string { return f.base + repo + ".git" }

// Pages returns the URLs of a commit's and a pull request's pages at the forge. The parameter pull is 0 if there is no pull request. A plain Git server has no
// such pages.
func (f *Forge) Pages(repo, commit string, pull int64) (commitURL, pullURL string) {
	if f.API == nil {
		return "", ""
	}
	if folder := "/pull/"; pull != 0 {
		if f.cfg.Kind == config.GiteaForge {
			folder = "/pulls/"
		}
		pullURL = fmt.Sprint(f.base, repo, folder, pull)
	}
	return f.base + repo + "/commit/" + commit, pullURL
}

// Anonymous returns a repository's URL without a credential.
func (f *Forge) Anonymous(repo string) git.Remote { return git.Remote{Forge: f.Name, URL: f.URL(repo)} }

// Remote returns a repository's URL with the credential for it.
func (f *Forge) Remote(ctx context.Context, repo string) (git.Remote, error) {
	r := f.Anonymous(repo)
	token, err := f.token(ctx, repo)
	if token != "" {
		r.Authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(f.user+":"+token))
	}
	return r, err
}

// SubmoduleName returns the repository that a submodule's URL points to, or "" if it is not on this forge. The URL itself
// is never fetched. A URL for ssh names the same repository as one for HTTP.
func (f *Forge) SubmoduleName(parent, location string) string {
	location = strings.TrimSuffix(strings.TrimSuffix(location, "/"), ".git")
	if strings.HasPrefix(location, "../") {
		return path.Join(parent, location)
	}
	if name, ok := strings.CutPrefix(location, f.base); ok {
		return name
	}
	host, name := splitLocation(location)
	if ownHost, prefix := splitLocation(f.base); host != "" && strings.EqualFold(host, ownHost) {
		return strings.TrimPrefix(name, prefix)
	}
	return ""
}

// splitLocation splits a URL, or user@host:path.
func splitLocation(location string) (host, name string) {
	if u, err := url.Parse(location); err == nil && u.Host != "" {
		return u.Hostname(), strings.TrimPrefix(u.Path, "/")
	}
	host, name, ok := strings.Cut(location, ":")
	if !ok {
		return "", ""
	}
	return host[strings.IndexByte(host, '@')+1:], strings.TrimPrefix(name, "/")
}

// ownerAndName splits a repository name such as acme/shop into its two parts.
func ownerAndName(repo string) (owner, name string) {
	owner, name, _ = strings.Cut(repo, "/")
	return owner, name
}

// allPages collects the pages from 1 on. The function read returns the number of the next page, 0 after the last.
func allPages[T any](read func(page int) (items []T, next int, err error)) (all []T, err error) {
	for page, n := 1, 0; page != 0; n++ {
		if n == maxPages {
			return nil, fmt.Errorf("the forge's list has more than %d pages", maxPages)
		}
		var items []T
		if items, page, err = read(page); err != nil {
			return nil, err
		}
		all = append(all, items...)
	}
	return all, nil
}
