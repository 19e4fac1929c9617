// This file implements the API routes for the keys that encrypt stored secrets. It also warns about a missing key before a job or a rollout needs it.

package secret

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These are the codes of this package's findings.
const (
	codeKeyMissing    = "FY-SECRET-020"
	codeKeyUnreadable = "FY-SECRET-021"
	codeNoneTrusted   = "FY-SECRET-022"
)

// NewKey returns a random key as a line of a key file.
func NewKey() string { return vault.NewKey() }

// KeyIDs returns the ids of the keys in a key file, in order.
func KeyIDs(file []byte) ([]string, error) {
	keys, err := vault.ParseKeys(file)
	return keys.IDs(), err
}

// Lacks returns the given key ids for which this daemon has no key.
func (s *Secrets) Lacks(ids []string) []string {
	keys, _ := s.Vault.Keys() // a key that cannot be read counts as missing
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return slices.Contains(keys.IDs(), id) })
}

func (s *Secrets) keys(ctx context.Context) (model.Keys, error) {
	doc := model.Keys{Meta: meta("SecretKeys"), Keys: []model.Key{}}
	if _, err := s.Vault.Keys(); err != nil {
		doc.Problem = err.Error()
	}
	usage, err := s.Vault.Usage(ctx)
	for i, k := range usage {
		doc.Keys = append(doc.Keys, model.Key{ID: k.ID, Held: k.Held, Encrypts: i == 0 && k.Held && doc.Problem == "", Versions: k.Versions})
	}
	return doc, err
}

func (s *Secrets) listKeys(_ http.ResponseWriter, r *http.Request) (int, model.Keys, error) {
	doc, err := s.keys(r.Context())
	return http.StatusOK, doc, err
}

// key returns the encryption key whose id is in the request.
func (s *Secrets) key(r *http.Request) (model.Key, error) {
	doc, err := s.keys(r.Context())
	i := slices.IndexFunc(doc.Keys, func(k model.Key) bool { return k.ID == r.PathValue("id") })
	if err != nil {
		return model.Key{}, err
	} else if i < 0 {
		return model.Key{}, access.ErrNotFound.Because("this daemon has no key of that id, and no secret is encrypted under it").
			Hinted("see: forgeyard secret keys")
	}
	return doc.Keys[i], nil
}

// encrypt re-encrypts all secrets with the current key, which is the first in secrets.keys. The
// request must name that key, so that a daemon with an outdated key file cannot undo a key rotation.
func (s *Secrets) encrypt(_ http.ResponseWriter, r *http.Request) (_ int, doc model.Keys, err error) {
	key, err := s.key(r)
	if err != nil {
		return 0, doc, err
	} else if !key.Encrypts {
		return 0, doc, vault.ErrNoKey.Because("%s is not this daemon's first key", key.ID).Hinted("put it first in secrets.keys on every daemon")
	}
	moved, err := s.Vault.EncryptAgain(r.Context())
	access.Describe(r.Context(), "key/"+key.ID, fmt.Sprintf("versions encrypted again: %d", moved))
	if err == nil {
		doc, err = s.keys(r.Context())
	}
	doc.Moved = moved
	return http.StatusOK, doc, err
}

func (s *Secrets) forget(_ http.ResponseWriter, r *http.Request) (_ int, doc model.Keys, err error) {
	key, err := s.key(r)
	if err != nil {
		return 0, doc, err
	} else if key.Held {
		return 0, doc, model.ErrInvalid.Because("the key %s is not lost: this daemon has it", key.ID).Hinted("copy it to the daemons that lack it")
	}
	if _, unread := s.Vault.Keys(); unread != nil { // Fail if a key file cannot be read, because the key may be in that file.
		return 0, doc, vault.ErrNoKey.Because("nothing was deleted, because this daemon's keys cannot be read: %v", unread).
			Hinted("correct the key file; if it is lost, take it out of secrets.keys")
	}
	removed, err := s.Vault.Forget(r.Context(), key.ID)
	access.Describe(r.Context(), "key/"+key.ID, fmt.Sprintf("secrets removed: %d", len(removed)))
	if err == nil {
		doc, err = s.keys(r.Context())
	}
	doc.Removed = removed
	return http.StatusOK, doc, err
}

// keyFindings checks that this daemon has every key that a stored secret needs.
func (s *Secrets) keyFindings(ctx context.Context) (found []health.Finding, err error) {
	self := s.host.Self.Node.String()
	if m, ok := s.host.Coordination.View().Member(s.host.Self.Node); ok {
		self = m.Label()
	}
	if _, err := s.Vault.Keys(); err != nil {
		found = append(found, health.Finding{
			Code: codeKeyUnreadable, Severity: health.SeverityWarning, Subject: self, Summary: self + " cannot read its keys for secrets",
			Evidence: err.Error(), Fix: "correct the file, or the setting secrets.keys",
		})
	}
	usage, err := s.Vault.Usage(ctx)
	if missing := usage.Missing(); err == nil && missing != "" {
		found = append(found, health.Finding{
			Code: codeKeyMissing, Severity: health.SeverityFailure, Subject: self, Summary: self + " lacks a key that stored secrets need",
			Evidence: fmt.Sprintf("the key %s is not in %v", missing,
				s.Vault.Refs), Fix: "restore the key from your backup; see: forgeyard explain " + codeKeyMissing,
		})
	}
	return found, err
}

// findings returns doctor's findings about keys. It ignores a database error, which has a finding of its own.
func (s *Secrets) findings(ctx context.Context) []health.Finding {
	if writable, _ := s.host.Store.Writable(); !writable {
		return nil
	}
	found, _ := s.keyFindings(ctx)
	var unserved bool
	err := s.host.Store.QueryRow(ctx, `SELECT EXISTS (SELECT FROM forge.secrets
		WHERE kind = 'repository' AND NOT removed) AND NOT (`+anyTrustedSQL+`)`).Scan(&unserved)
	if err == nil && unserved {
		found = append(found, health.Finding{
			Code: codeNoneTrusted, Severity: health.SeverityWarning, Summary: "repositories have stored secrets, and no trusted agent exists", Fix: trustFix,
		})
	}
	return found
}

// checkAtStart waits until PostgreSQL is writable, and then logs any problems with the encryption keys for secrets.
func (s *Secrets) checkAtStart(ctx context.Context) error {
	for {
		if writable, _ := s.host.Store.Writable(); writable {
			found, err := s.keyFindings(ctx)
			actors.Report(ctx, err)
			if err == nil {
				for _, f := range found {
					s.host.Logger.Error(f.Summary, "code", f.Code, "evidence", f.Evidence, "fix", f.Fix)
				}
				<-ctx.Done() // block instead of returning, because the supervisor would restart the service
				return nil
			}
		}
		if backoff.Sleep(ctx, 5*time.Second) != nil {
			return nil
		}
	}
}
