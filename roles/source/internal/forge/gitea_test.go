// This file tests how Gitea's answers are read. The suite builds runs the same client against a real Gitea.

package forge

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func giteaAnswering(t *testing.T, answer http.HandlerFunc) gitea {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "token secret", r.Header.Get("Authorization"))
		assert.Regexp(t, "^/git/api/v1/repos/acme/shop", r.URL.Path)
		answer(w, r)
	}))
	t.Cleanup(server.Close)
	token := func(context.Context, string) (string, error) { return "secret", nil }
	return gitea{url: server.URL + "/git/", transport: server.Client().Transport, token: token}
}

func TestGiteaListIsReadToItsEnd(t *testing.T) {
	for name, c := range map[string]struct {
		links, total string
		want         int
	}{
		"with links":      {links: `<x?page=2>; rel="next",<x?page=2>; rel="last"`, total: "2", want: 2},
		"with one page":   {total: "1", want: 1},
		"without headers": {want: 3},
	} {
		g := giteaAnswering(t, func(w http.ResponseWriter, r *http.Request) {
			page, _ := strconv.Atoi(r.FormValue("page"))
			if w.Header().Set("X-Total-Count", c.total); page == 1 {
				w.Header().Set("Link", c.links)
			}
			if page > 3 {
				fmt.Fprint(w, "[]")
				return
			}
			fmt.Fprintf(w, `[null, {"number": %d, "user": {"login": "ada"},
				"head": {"sha": "abc", "ref": "topic", "repo_id": 2}, "base": {"ref": "main", "repo_id": 1}}]`, page)
		})
		pulls, err := g.Pulls(t.Context(), "acme/shop")
		require.NoError(t, err, name)
		require.Len(t, pulls, c.want, name)
		last := pulls[c.want-1]
		require.Equal(t, []any{int64(c.want), "ada", "abc", "topic", "main", true},
			[]any{last.Number, last.Author, last.Commit, last.Branch, last.Target, last.Fork})
	}
}

func TestGiteaStatusIsSetOnlyIfGiteaHasSaidSo(t *testing.T) {
	for _, c := range []struct {
		status        int
		body, problem string
	}{
		{http.StatusCreated, `{"id": 1}`, ""},
		{http.StatusUnprocessableEntity, `{"message": "no such commit"}`, "no such commit"},
		{http.StatusBadGateway, "<h1>Bad Gateway</h1>", "Bad Gateway"},
		{http.StatusOK, "<h1>Sign in</h1>", "/statuses/abc"},
	} {
		g := giteaAnswering(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		})
		err := g.SetStatus(t.Context(), "acme/shop", "abc", Status{})
		if c.problem == "" {
			require.NoError(t, err)
			continue
		}
		require.ErrorContains(t, err, c.problem)
		require.Equal(t, c.status == http.StatusUnprocessableEntity, Permanent(err))
	}
}
