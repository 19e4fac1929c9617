// Package credentials implements the API for service tokens, and verifies them. The tokens are recorded in Raft, so
// they work on every daemon and without PostgreSQL. Only their digests are stored, so a daemon's disk reveals no token.
package credentials

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// MaxLifetime is the longest lifetime of a service token: one year, allowing for a leap day.
const MaxLifetime = 366 * 24 * time.Hour

var errToken = &access.Fault{
	Status: http.StatusUnauthorized, Code: "FY-AUTH-010", Message: "the service token was revoked, or belongs to another cluster",
	Hint: "see: forgeyard token list; an admin makes a new one with: forgeyard token create NAME",
}

// Tokens are the service tokens of a cluster.
type Tokens struct {
	Backend   cluster.Backend
	Committer *Committer
	Now       func() time.Time
	Custom    func() []access.Permission // Custom returns the permissions that the daemon's modules define.
}

// ID returns the digest under which Raft stores a token.
func ID(text string) fsm.CredentialID {
	sum := sha256.Sum256([]byte(text))
	return fsm.CredentialID(sum[:16])
}

// newSecret returns a new token, which consists of the prefix, a ULID with the creation time, and 130 more random bits.
func newSecret(now time.Time) string {
	return token.ServicePrefix + ulid.MustNew(ulid.Timestamp(now), rand.Reader).String() + rand.Text()
}

// justCreated reports whether a service token is so new that its Raft entry may not have reached this daemon yet.
func justCreated(text string, now time.Time) bool {
	text = strings.TrimPrefix(text, token.ServicePrefix)
	id, err := ulid.Parse(text[:min(len(text), ulid.EncodedSize)])
	return err == nil && now.Sub(id.Timestamp()).Abs() < applyWait
}

// Verify returns the caller that a token authenticates. Its errors are *access.Fault.
func (t Tokens) Verify(ctx context.Context, text string) (access.Caller, error) {
	id := ID(text)
	if justCreated(text, t.Now()) {
		await(ctx, t.Backend, func(v fsm.View) bool { _, ok := v.ServiceToken(id); return ok })
	}
	stored, ok := t.Backend.View().ServiceToken(id)
	if !ok {
		return access.Caller{}, errToken
	}
	doc := t.document(stored)
	if doc.Expired {
		return access.Caller{}, errToken.Because("the service token %s expired at %s", doc.Name, doc.ExpiresAt.Format(time.RFC3339))
	}
	return access.NewCaller(access.ByServiceToken, doc.Name, doc.ID, doc.Permissions...), nil
}

func (t Tokens) document(stored fsm.ServiceToken) model.ServiceToken {
	doc := model.ServiceToken{
		ID: stored.ID.String(), Name: stored.Name, CreatedBy: stored.By,
		CreatedAt: time.UnixMilli(int64(stored.Since)).UTC(), ExpiresAt: time.UnixMilli(int64(stored.Expires)).UTC(),
	}
	doc.Expired = !t.Now().Before(doc.ExpiresAt)
	for p := range strings.FieldsSeq(stored.Permissions) {
		doc.Permissions = append(doc.Permissions, access.Permission(p))
	}
	return doc
}

// CodeExpires is the code of the finding that a service token is about to expire, or just has.
const CodeExpires = "FY-AUTH-012"

// warnBefore is how long before a token expires doctor starts to warn. The period is capped at a quarter of the token's lifetime.
const warnBefore = 30 * 24 * time.Hour

// shortLife is the longest lifetime for which a token counts as deliberately temporary, such as one for a day of
// debugging. Doctor does not warn when such a token expires.
const shortLife = 24 * time.Hour

// Findings warns of tokens that are about to expire or have just expired, unless a newer token has the same name.
func (t Tokens) Findings(context.Context) (found []health.Finding) {
	all := t.all()
	for _, doc := range all {
		life := doc.ExpiresAt.Sub(doc.CreatedAt)
		near := doc.ExpiresAt.Sub(t.Now()).Abs() < min(warnBefore, life/4)
		replaced := slices.ContainsFunc(all, func(o model.ServiceToken) bool { return o.Name == doc.Name && o.ExpiresAt.After(doc.ExpiresAt) })
		if !near || replaced || life.Round(time.Minute) <= shortLife {
			continue
		}
		verb := "expires"
		if doc.Expired {
			verb = "expired"
		}
		found = append(found, health.Finding{
			// Put the token's name in Finding.Subject, because doctor shows only one finding for each Subject.
			Code: CodeExpires, Severity: health.SeverityWarning, Subject: "token/" + doc.Name,
			Summary:  fmt.Sprintf("the service token %s %s at %s", doc.Name, verb, doc.ExpiresAt.Format(time.RFC3339)),
			Evidence: fmt.Sprintf("id %s, created by %s", doc.ID, doc.CreatedBy),
			Fix:      fmt.Sprintf("forgeyard token create %s --permission '%s'", doc.Name, join(doc.Permissions, ",")),
			Expires:  doc.ExpiresAt,
		})
	}
	return found
}

func join(permissions []access.Permission, separator string) string {
	names := make([]string, len(permissions))
	for i, p := range permissions {
		names[i] = string(p)
	}
	return strings.Join(names, separator)
}
