// This file sends requests to the API of Gitea and Forgejo. Their SDK would be the largest package of the binary, for
// the eight requests that we need.

package forge

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// maxGiteaAnswer limits the body of an answer. A page of pull requests includes their descriptions.
const maxGiteaAnswer = 64 << 20

// giteaRepository sends requests about one repository, with its current token.
type giteaRepository struct {
	client     *http.Client
	url, token string
}

func (g gitea) open(ctx context.Context, repo string) (giteaRepository, error) {
	token, err := g.token(ctx, repo)
	owner, name := ownerAndName(repo)
	return giteaRepository{
		client: &http.Client{Transport: g.transport}, token: token,
		url: strings.TrimSuffix(g.url, "/") + "/api/v1/repos/" + url.PathEscape(owner) + "/" + url.PathEscape(name),
	}, err
}

// call sends `in` as JSON to a path below the repository, and decodes the answer into `out`. Either may be nil.
func (r giteaRepository) call(ctx context.Context, method, path string, in, out any) (http.Header, error) {
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, r.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if r.token != "" {
		request.Header.Set("Authorization", "token "+r.token)
	}
	answer, err := r.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, maxGiteaAnswer))
	if answer.StatusCode >= http.StatusMultipleChoices {
		var explained struct{ Message string }
		_ = json.Unmarshal(text, &explained) // A proxy in front of Gitea answers with other text.
		return nil, refusal(answer, errors.New(cmp.Or(explained.Message, string(text), answer.Status)))
	}
	if err == nil && out == nil && len(text) > 0 { // A sign-in page in front of Gitea must not pass for a success.
		out = new(json.RawMessage)
	}
	if err == nil && out != nil {
		err = json.Unmarshal(text, out)
	}
	if err != nil {
		return nil, fmt.Errorf("read the forge's answer to %s %s: %w", method, request.URL.Path, err)
	}
	return answer.Header, nil
}

// giteaPages reads all pages of a list. Gitea may return shorter pages than requested, so only its pagination links
// show where the list ends.
func giteaPages[T any](ctx context.Context, r giteaRepository, path string, query url.Values) ([]T, error) {
	return allPages(func(page int) (items []T, next int, err error) {
		query.Set("page", strconv.Itoa(page))
		query.Set("limit", strconv.Itoa(pageSize))
		header, err := r.call(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &items)
		if err != nil {
			return nil, 0, err
		}
		links := header.Get("Link")
		isEndUnknown := links == "" && header.Get("X-Total-Count") == "" && len(items) > 0
		if isEndUnknown || strings.Contains(links, `rel="next"`) {
			next = page + 1
		}
		return items, next, nil
	})
}
