// This file reports which certificates the members use and trust, and revokes certificates.

package admin

import (
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	methodCertificates = "certificates"
	// maxRevokedAtOnce limits the certificates in one request, so that it fits the size limit of calls between nodes.
	maxRevokedAtOnce = 200
)

// Certificates collects the certificates of every member. A member that does not answer within two seconds has an
// Error.
func (o *Operator) Certificates(ctx context.Context) model.Certificates {
	v := o.cfg.Backend.View()
	out := model.Certificates{APIVersion: apiVersion, Kind: "Certificates", Rotation: v.Rotation, Revoked: append([]fsm.Revocation{}, v.Revoked...)}
	out.Nodes = make([]model.NodeCertificate, len(v.Members))
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var calls tasks.Children
	for i, m := range v.Members {
		calls.Go(func() {
			n := &out.Nodes[i]
			if m.Node == o.self() {
				*n = o.ownCertificates()
			} else if err := o.askCertificates(ctx, m.Node, n); err != nil {
				n.Error = err.Error()
			}
			n.Node, n.Name = m.Node, membership.Name(m)
		})
	}
	calls.Wait()
	return out
}

// askCertificates tries twice, because a member that has just loaded a new certificate closes its connections.
func (o *Operator) askCertificates(ctx context.Context, node fsm.NodeID, into *model.NodeCertificate) error {
	err := o.cfg.Control.Call(ctx, node, transport.FamilyControl, methodCertificates, nil, into)
	if err != nil && ctx.Err() == nil {
		err = o.cfg.Control.Call(ctx, node, transport.FamilyControl, methodCertificates, nil, into)
	}
	return err
}

func (o *Operator) ownCertificates() (n model.NodeCertificate) {
	id := o.cfg.Identity
	if id == nil {
		return model.NodeCertificate{Error: "this node has no certificate"}
	}
	for _, ca := range id.TrustedAuthorities() {
		n.Trusts = append(n.Trusts, pki.AuthorityID(ca))
	}
	leaf := id.Leaf()
	n.Serial, n.Expires, n.Issuer = pki.SerialOf(leaf), fsm.UnixMilli(leaf.NotAfter.UnixMilli()), id.IssuerOf(leaf)
	if o.cfg.Agents == nil {
		return n
	}
	for _, c := range o.cfg.Agents() {
		subject, _ := pki.SubjectOf(c) // The TLS handshake has already verified the certificate.
		n.Agents = append(n.Agents, model.AgentCertificate{
			Name: subject.ID, Host: subject.Kind == pki.KindHost, Serial: pki.SerialOf(c),
			Expires: fsm.UnixMilli(c.NotAfter.UnixMilli()), Issuer: id.IssuerOf(c),
		})
	}
	return n
}

// Revoke makes every member refuse the given certificates and close the connections that use them. A
// certificate that a member currently uses is revoked only if the cluster can safely lose that member.
func (o *Operator) Revoke(ctx context.Context, req model.RevokeRequest) (model.Revoked, error) {
	if n := len(req.Certificates); n == 0 || n > maxRevokedAtOnce {
		return model.Revoked{}, access.ErrBadRequest.Because("certificates: list between 1 and %d certificates", maxRevokedAtOnce)
	}
	if slices.ContainsFunc(req.Certificates, func(r fsm.Revocation) bool { return r.ID.IsZero() || r.Expires == 0 }) {
		return model.Revoked{}, access.ErrBadRequest.Because("certificates: each entry needs a serial number and an expiry time")
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	r, err := o.revoke.Do(ctx, req)
	r.APIVersion, r.Kind, r.DryRun = apiVersion, "Revocation", req.DryRun
	return r, err
}

func (o *Operator) serveRevoke(ctx context.Context, v fsm.View, req model.RevokeRequest) (out model.Revoked, err error) {
	var pending []fsm.Revocation
	for _, r := range req.Certificates {
		if revoked(v, r.ID) {
			out.Already = append(out.Already, r.ID)
			continue
		}
		pending, out.Revoked = append(pending, r), append(out.Revoked, r.ID)
	}
	var cut []fsm.NodeID
	up := o.reachable(ctx, v)
	for _, n := range o.Certificates(ctx).Nodes {
		up[n.Node] = up[n.Node] && n.Error == ""
		if slices.Contains(out.Revoked, n.Issuer) {
			return out, model.ErrUnsafe.Because("%s is the certificate authority of %s; replace it with forgeyard pki rotate", n.Issuer, n.Name)
		}
		if slices.Contains(out.Revoked, n.Serial) {
			cut, out.InUseBy = append(cut, n.Node), append(out.InUseBy, n.Name)
		}
		for _, a := range n.Agents {
			if slices.Contains(out.Revoked, a.Serial) && !slices.Contains(out.InUseBy, a.Name) {
				out.InUseBy = append(out.InUseBy, a.Name)
			}
		}
	}
	if verdict := membership.CanStop(v, up, cut...); !verdict.Allowed {
		verdict.Reason = "a member uses this certificate, and " + verdict.Reason
		verdict.Hint = "give the member a new certificate first: forgeyard pki renew"
		return out, verdict.Err()
	}
	for _, r := range pending {
		if err == nil && !req.DryRun {
			err = o.propose(ctx, fsm.RevokeCertificate{Revocation: r, Now: o.now()})
		}
	}
	return out, err
}

func revoked(v fsm.View, id fsm.CertificateID) bool {
	return slices.ContainsFunc(v.Revoked, func(r fsm.Revocation) bool { return r.ID == id })
}
