// This file implements a mock of the parts of GitHub's REST API that builds use, after its published description.

package builds

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/roles/source/model"
)

const (
	gitHubToken = "a-token"
	perPage     = 2 // The mock returns pages of this size whatever a request asks for, so that paging is always tested.
)

type commitStatus struct {
	Context     string `json:"context"`
	State       string `json:"state"`
	Description string `json:"description"`
	TargetURL   string `json:"target_url"`
}

type pull struct {
	number         int
	commit, branch string
	fork, closed   bool
}

// gitHub is an in-memory fake of GitHub. It holds one repository's pull requests, and the statuses of each commit.
type gitHub struct {
	mux *http.ServeMux

	mu           sync.Mutex
	statuses     map[string]map[string]commitStatus
	pulls        []pull
	hooks        []map[string]any
	down         bool
	limitedUntil time.Time
	whileLimited int            // requests received while rate-limited
	delay        time.Duration  // delay slows down the next request that sets a commit status. The status is recorded even if the client times out.
	hidden       int            // the number of a pull request that the list omits
	id           int            // the id that every repository has
	noPulls      bool           // pull requests are switched off
	posts        map[string]int // the number of commit statuses that were posted, by commit
}

func newGitHub() *gitHub {
	g := &gitHub{mux: http.NewServeMux(), statuses: map[string]map[string]commitStatus{}, id: 1, posts: map[string]int{}}
	const repo = "/repos/{owner}/{repo}"
	g.mux.HandleFunc("GET "+repo, func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, map[string]any{"id": g.id}) })
	g.mux.HandleFunc("POST "+repo+"/statuses/{sha}", g.createStatus)
	g.mux.HandleFunc("GET "+repo+"/commits/{sha}/status", func(w http.ResponseWriter, r *http.Request) {
		all := slices.SortedFunc(maps.Values(g.statuses[r.PathValue("sha")]), func(a, b commitStatus) int { return strings.Compare(a.Context, b.Context) })
		answer(w, http.StatusOK, map[string]any{"total_count": len(all), "statuses": page(w, r, all)})
	})
	g.mux.HandleFunc("GET "+repo+"/pulls", func(w http.ResponseWriter, r *http.Request) {
		if g.noPulls {
			answer(w, http.StatusNotFound, map[string]any{"message": "Not Found"})
			return
		}
		var open []any
		for _, p := range g.pulls {
			if !p.closed && p.number != g.hidden && r.PathValue("repo") == "shop" {
				open = append(open, p.document())
			}
		}
		answer(w, http.StatusOK, page(w, r, open))
	})
	g.mux.HandleFunc("GET "+repo+"/pulls/{n}", func(w http.ResponseWriter, r *http.Request) {
		n, _ := strconv.Atoi(r.PathValue("n"))
		answer(w, http.StatusOK, g.pulls[n-1].document())
	})
	g.mux.HandleFunc("GET "+repo+"/hooks", func(w http.ResponseWriter, r *http.Request) { answer(w, http.StatusOK, page(w, r, g.hooks)) })
	g.mux.HandleFunc("DELETE "+repo+"/hooks/{id}", func(w http.ResponseWriter, r *http.Request) {
		g.hooks = slices.DeleteFunc(g.hooks, func(h map[string]any) bool { return fmt.Sprint(h["id"]) == r.PathValue("id") })
		w.WriteHeader(http.StatusNoContent)
	})
	g.mux.HandleFunc("POST "+repo+"/hooks", func(w http.ResponseWriter, r *http.Request) {
		hook := map[string]any{"id": len(g.hooks) + 1}
		_ = json.NewDecoder(r.Body).Decode(&hook)
		g.hooks = append(g.hooks, hook)
		answer(w, http.StatusCreated, hook)
	})
	g.mux.HandleFunc("GET "+repo+"/installation", func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("owner") != "acme" {
			answer(w, http.StatusNotFound, map[string]any{"message": "Not Found"})
			return
		}
		answer(w, http.StatusOK, map[string]any{"id": 7})
	})
	g.mux.HandleFunc("POST /app/installations/7/access_tokens", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusCreated, map[string]any{"token": gitHubToken, "expires_at": time.Now().Add(time.Hour)})
	})
	return g
}

func (p pull) document() map[string]any {
	head, state := 1, "open"
	if p.fork {
		head = 2
	}
	if p.closed {
		state = "closed"
	}
	return map[string]any{
		"number": p.number, "state": state, "title": "$(id) <b>\x00", "user": map[string]any{"login": "contributor"},
		"head": map[string]any{"sha": p.commit, "ref": p.branch, "repo": map[string]any{"id": head}},
		"base": map[string]any{"ref": "main", "repo": map[string]any{"id": 1}},
	}
}

func answer(w http.ResponseWriter, status int, doc any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(doc)
}

func page[T any](w http.ResponseWriter, r *http.Request, all []T) []T {
	n, _ := strconv.Atoi(r.URL.Query().Get("page"))
	n = max(n, 1)
	if n*perPage < len(all) {
		w.Header().Set("Link", fmt.Sprintf(`<http://api.test%s?page=%d>; rel="next"`, r.URL.Path, n+1))
	}
	return append([]T{}, all[min(len(all), (n-1)*perPage):min(len(all), n*perPage)]...)
}

func (g *gitHub) createStatus(w http.ResponseWriter, r *http.Request) {
	var s commitStatus
	err, sha := json.NewDecoder(r.Body).Decode(&s), r.PathValue("sha")
	if err != nil || utf8.RuneCountInString(s.Description) > 140 || !slices.Contains([]string{"error", "failure", "pending", "success"}, s.State) {
		answer(w, http.StatusUnprocessableEntity, map[string]any{"message": "Validation Failed"})
		return
	}
	if g.statuses[sha] == nil {
		g.statuses[sha] = map[string]commitStatus{}
	}
	g.statuses[sha][s.Context] = s
	g.posts[sha]++
	answer(w, http.StatusCreated, s)
}

func (g *gitHub) RoundTrip(r *http.Request) (*http.Response, error) {
	var delay time.Duration
	var down bool
	g.with(func() {
		if down = g.down; strings.Contains(r.URL.Path, "/statuses/") {
			delay, g.delay = g.delay, 0
		}
	})
	if down {
		return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	}
	if delay == 0 {
		return g.serve(r), nil
	}
	done := make(chan *http.Response, 1)
	time.AfterFunc(delay, func() { done <- g.serve(r) })
	select {
	case late := <-done:
		return late, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func (g *gitHub) serve(r *http.Request) *http.Response {
	g.mu.Lock()
	defer g.mu.Unlock()
	w, credential := httptest.NewRecorder(), r.Header.Get("Authorization")
	asApp := strings.HasPrefix(r.URL.Path, "/app/") || strings.HasSuffix(r.URL.Path, "/installation")
	switch {
	case asApp && strings.Count(credential, ".") != 2, !asApp && credential != "Bearer "+gitHubToken:
		answer(w, http.StatusUnauthorized, map[string]any{"message": "Bad credentials"})
	case time.Now().Before(g.limitedUntil):
		g.whileLimited++
		w.Header().Set("X-RateLimit-Remaining", "0")
		w.Header().Set("X-RateLimit-Reset", fmt.Sprint(g.limitedUntil.Unix()+1))
		answer(w, http.StatusForbidden, map[string]any{"message": "API rate limit exceeded"})
	default:
		g.mux.ServeHTTP(w, r.Clone(r.Context()))
	}
	result := w.Result()
	result.Request = r
	return result
}

func (g *gitHub) with(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
}

func (g *gitHub) status(commit, context string) (s commitStatus) {
	g.with(func() { s = g.statuses[commit][context] })
	return s
}

// pending lists the statuses that are still pending.
func (g *gitHub) pending() (found []string) {
	g.with(func() {
		for commit, statuses := range g.statuses {
			for _, s := range statuses {
				if s.State == string(model.StatusPending) {
					found = append(found, commit+" "+s.Context)
				}
			}
		}
	})
	return found
}
