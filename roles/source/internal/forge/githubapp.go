// This file signs in to GitHub as an App, and keeps the tokens of its installations.

package forge

import (
	"context"
	"crypto/rsa"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"
	sdk "github.com/google/go-github/v93/github"
)

// renewEarly is how long before its expiry the token of an installation is replaced.
const renewEarly = time.Minute

// gitHubApp is safe for concurrent use.
type gitHubApp struct {
	id        int64
	key       *rsa.PrivateKey
	now       func() time.Time
	transport http.RoundTripper
	url       string

	mu            sync.Mutex
	installations map[string]*installation // by the repositories' owner
}

// installation is the App's access to the repositories of one owner.
type installation struct {
	mu      sync.Mutex // held during a renewal, so that concurrent callers share one
	id      int64      // 0 until it has been looked up
	token   string
	renewAt time.Time
}

func (a *gitHubApp) installationOf(owner string) *installation {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.installations[owner] == nil {
		a.installations[owner] = new(installation)
	}
	return a.installations[owner]
}

// token returns the App's short-lived token for a repository.
func (a *gitHubApp) token(ctx context.Context, repo string) (string, error) {
	owner, name := ownerAndName(repo)
	in := a.installationOf(owner)
	in.mu.Lock()
	defer in.mu.Unlock()
	if a.now().Before(in.renewAt) {
		return in.token, nil
	}
	c, err := a.signIn()
	if err != nil {
		return "", err
	}
	if in.id == 0 {
		found, answer, err := c.Apps.GetRepositoryInstallation(ctx, owner, name)
		if err != nil {
			return "", fmt.Errorf("find the App's installation for %s: %w", repo, gitHubError(answer, err))
		}
		in.id = found.GetID()
	}
	created, _, err := c.Apps.CreateInstallationToken(ctx, in.id, nil)
	if err != nil {
		in.id = 0 // The App may have been installed again, under a new id.
		// This is no Refusal, because its status says nothing about what the caller is looking for.
		return "", fmt.Errorf("get a token of the App's installation for %s: %w", repo, err)
	}
	in.token, in.renewAt = created.GetToken(), created.GetExpiresAt().Add(-renewEarly)
	return in.token, nil
}

// signIn returns a client that acts as the App itself for the next minute.
func (a *gitHubApp) signIn() (*sdk.Client, error) {
	issued := a.now().Add(-30 * time.Second) // GitHub's clock may be behind.
	signed, err := jwt.NewWithClaims(jwt.SigningMethodRS256, jwt.RegisteredClaims{
		Issuer:   strconv.FormatInt(a.id, 10),
		IssuedAt: jwt.NewNumericDate(issued), ExpiresAt: jwt.NewNumericDate(issued.Add(2 * time.Minute)),
	}).SignedString(a.key)
	if err != nil {
		return nil, fmt.Errorf("sign with app_key: %w", err)
	}
	return gitHubClient(a.url, sdk.WithTransport(a.transport), sdk.WithAuthToken(signed))
}
