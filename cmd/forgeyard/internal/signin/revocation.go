// This file terminates a session early when the session, or the credential that created it, is revoked.

package signin

import (
	"context"
	"crypto/x509"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/credentials"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// parent identifies the credential from which a session was created. At most one kind of credential is set.
type parent struct {
	Certificate  fsm.CertificateID `json:"cert,omitzero"`
	Authority    fsm.CertificateID `json:"ca,omitzero"`   // Authority is the issuer of Certificate.
	Key          string            `json:"kid,omitempty"` // Key identifies the key that signed a token.
	ServiceToken fsm.CredentialID  `json:"service,omitzero"`
	Login        string            `json:"login,omitempty"`
}

// inherit gives a new session the permissions of the request's credential, and records that credential
// as the session's parent. The server has already verified the credential.
func (s *Sessions) inherit(c *claims, r *http.Request, caller access.Caller) (err error) {
	var ends time.Time
	_, text, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	c.Permissions = caller.Permissions()
	switch caller.Means {
	case access.ByCertificate:
		leaf := r.TLS.PeerCertificates[0]
		c.Parent.Certificate, c.Parent.Authority, ends = pki.SerialOf(leaf), s.cfg.Identity.IssuerOf(leaf), leaf.NotAfter
	case access.ByToken:
		var signed jwt.RegisteredClaims
		t, _, err := jwt.NewParser().ParseUnverified(text, &signed)
		if err != nil {
			return err
		}
		c.Parent.Key, _ = t.Header["kid"].(string)
		ends = signed.ExpiresAt.Time
	case access.ByServiceToken:
		c.Parent.ServiceToken = credentials.ID(text)
		// If the service token no longer exists, its zero expiry time makes the session expire at once.
		stored, _ := s.cfg.Backend.View().ServiceToken(c.Parent.ServiceToken)
		ends = time.UnixMilli(int64(stored.Expires))
	case access.ByLogin:
		login, err := s.verifyLogin(text)
		if err != nil {
			return err
		}
		c.Parent.Login, c.Permissions, c.Groups, c.Since, ends = login.ID, nil, login.Groups, login.Since, login.Until.Time
	}
	if !ends.IsZero() && ends.Before(c.Until.Time) {
		c.Until = jwt.NewNumericDate(ends)
	}
	return nil
}

// revoked reports whether a session, or the credential that created it, has been revoked.
func (s *Sessions) revoked(c claims) bool {
	view, p := s.cfg.Backend.View(), c.Parent
	switch {
	case view.CutOff(sessionKey(c.ID), c.Since), view.CutOff(holderKey(c.Subject), c.Since):
		return true
	case p.Login != "":
		return view.CutOff(sessionKey(p.Login), c.Since)
	case p.Key != "":
		return s.cfg.TrustsKey != nil && !s.cfg.TrustsKey(p.Key)
	case p.ServiceToken != fsm.CredentialID{}:
		_, found := view.ServiceToken(p.ServiceToken)
		return !found
	case !p.Certificate.IsZero():
		return slices.ContainsFunc(view.Revoked, func(r fsm.Revocation) bool { return r.ID == p.Certificate || r.ID == p.Authority }) ||
			!slices.ContainsFunc(s.cfg.Identity.TrustedAuthorities(), func(ca *x509.Certificate) bool { return pki.AuthorityID(ca) == p.Authority })
	}
	return false
}

var meansPrefix = regexp.MustCompile(`^(user|certificate|token|service):`)

// holderOf strips the authentication method from a caller's name, so that user:alice and certificate:alice count as one person, as they do for approvals.
func holderOf(caller string) string { return meansPrefix.ReplaceAllString(caller, "") }

func sessionKey(id string) fsm.CredentialID { return credentials.ID("session " + id) }

func holderKey(caller string) fsm.CredentialID {
	return credentials.ID("holder " + strings.ToLower(holderOf(caller)))
}

// maxSignOuts limits how many entries in Raft's list of revoked sessions may come from users signing
// out. The rest of the list is reserved for revocations by admins.
const maxSignOuts = fsm.MaxCutoffs * 3 / 4

var errTooManyEnded = &access.Fault{
	Status: http.StatusConflict, Code: "FY-AUTH-036", Message: "too many sessions were revoked within the last eight hours",
	Hint: "an admin can still revoke it: forgeyard session revoke",
}

// end revokes a session when its user signs out.
func (s *Sessions) end(ctx context.Context, c claims) error {
	live, now := 0, fsm.UnixMilli(s.cfg.Now().UnixMilli())
	for _, cutoff := range s.cfg.Backend.View().Cutoffs {
		if cutoff.Expires >= now {
			live++
		}
	}
	if live >= maxSignOuts {
		return errTooManyEnded
	}
	err := s.cutOff(ctx, sessionKey(c.ID), math.MaxInt64)
	if err == nil {
		s.record(ctx, cluster.AuditRecord{Actor: c.Subject, Action: "session.signout", Target: "session/" + c.ID, Outcome: "accepted"})
	}
	return err
}

// clockSlack is how long a revocation is kept after its sessions have expired, to allow for differences between the daemons' clocks.
const clockSlack = 5 * time.Minute

func (s *Sessions) cutOff(ctx context.Context, id fsm.CredentialID, through int64) error {
	now := s.cfg.Now()
	return s.cfg.Committer.Commit(ctx, fsm.SetCutoff{
		Cutoff: fsm.Cutoff{ID: id, Through: fsm.UnixMilli(through), Expires: fsm.UnixMilli(now.Add(sessionLife + clockSlack).UnixMilli())},
		Now:    fsm.UnixMilli(now.UnixMilli()),
	})
}

func (s *Sessions) revocation(id, name string) model.SessionRevocation {
	return model.SessionRevocation{APIVersion: apiVersion, Kind: "SessionRevocation", ID: id, Name: name, At: s.cfg.Now().UTC()}
}

var sessionIDForm = lazyregexp.New(`^[A-Z2-7]{26}$`)

func (s *Sessions) revoke(w http.ResponseWriter, r *http.Request) (_ int, doc model.SessionRevocation, err error) {
	var in model.SessionRevokeRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, err
	}
	doc = s.revocation(strings.ToUpper(strings.TrimPrefix(in.ID, "session/")), holderOf(in.Name))
	switch {
	case (in.ID == "") == (doc.Name == "") || doc.Name != fsm.Clip(doc.Name, maxPersonName):
		return 0, doc, access.ErrBadRequest.Because("give either a person's name or a session's id")
	case doc.Name != "":
		access.Describe(r.Context(), doc.Name, "every session")
		return http.StatusOK, doc, s.cutOff(r.Context(), holderKey(in.Name), doc.At.UnixMilli())
	case !sessionIDForm.MatchString(doc.ID):
		return 0, doc, access.ErrBadRequest.Because("%.64q is not a session's id", in.ID).Hinted("find it with: forgeyard audit list --action session.signin")
	}
	access.Describe(r.Context(), "session/"+doc.ID, "")
	return http.StatusOK, doc, s.cutOff(r.Context(), sessionKey(doc.ID), math.MaxInt64)
}
