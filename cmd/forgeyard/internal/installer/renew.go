// Renewing certificates: all of them on request, and those past half of their life with every apply and upgrade.

package installer

import (
	"cmp"
	"context"
	"os"
	"path"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Renewal is a certificate that is past half of its life.
type Renewal struct {
	Path    string    `json:"path"`
	Expires time.Time `json:"expires"`

	certificate setup.Certificate
}

const skippedRenewal = "its certificates are due, but are not renewed while its ca.crt differs from the folder's; run: forgeyard fleet renew"

// planRenewals adds the machine's certificates that are due to its plan, which must have its changes already.
func (in Installer) planRenewals(h *HostPlan) error {
	certificates, err := in.Certificates().Of(h.Host)
	if err != nil {
		return err
	}
	// The folder may be a copy from before a rotation. An upgrade must not bring its retired authority back.
	otherAuthority := slices.ContainsFunc(certificates, func(c setup.Certificate) bool {
		authority := path.Join(path.Dir(c.Path), pki.CAFile)
		return slices.ContainsFunc(h.Changes, func(change Change) bool { return change.Path == authority && change.Action != Add })
	})
	var edited []Renewal
	for _, c := range certificates {
		content, err := os.ReadFile(c.File)
		if err != nil {
			return err
		}
		switch action := h.state.actionFor(c.Path, setup.Digest(content), in.HostFiles().Released(h.Host)[c.Path], false); {
		case action == Keep: // somebody has put another certificate on the machine, so the age of the folder's says nothing
			if path.Base(c.Path) != "api.crt" {
				edited = append(edited, Renewal{c.Path, c.Expires, c})
			}
		case otherAuthority && c.Due:
			h.Notes = append(h.Notes, skippedRenewal)
			return nil
		case c.Due:
			h.Renew = append(h.Renew, Renewal{c.Path, c.Expires, c})
		case action == Update && !otherAuthority:
			h.renewalUnfinished = true
		}
	}
	if h.Renew != nil || h.renewalUnfinished { // installing replaces the edited ones too, and the folder's may be expired or revoked
		h.Renew = append(h.Renew, edited...)
	}
	return nil
}

// renewDue makes the plan's renewals. It runs before any step that calls the fleet, because certificates may have expired.
func (in Installer) renewDue(ctx context.Context, p Plan) error {
	for _, note := range p.Notes {
		in.Note("%s", note)
	}
	for _, r := range p.Renew {
		if err := in.Certificates().Renew(r.certificate); err != nil {
			return err
		}
		in.Note("renewed %s", r.Path)
	}
	for _, h := range p.Hosts {
		var due []setup.Certificate
		for _, r := range h.Renew {
			due = append(due, r.certificate)
		}
		if due == nil && !h.renewalUnfinished {
			continue
		}
		if err := in.renewOn(ctx, h, due); err != nil {
			return err
		}
	}
	return nil
}

// renewOn renews certificates in the folder, and installs them if the machine has been installed from this folder.
func (in Installer) renewOn(ctx context.Context, h HostPlan, certificates []setup.Certificate) error {
	if err := in.Certificates().Renew(certificates...); err != nil || h.New || !in.owns(h.Host, h.state) {
		return err
	}
	if err := in.push(ctx, h, "--certificates"); err != nil {
		return err
	}
	in.Note("%s: renewed its certificates", h.Host)
	return nil
}

// Renew issues new certificates and installs them. Their holders load them without a restart. It needs no running daemon.
func (in Installer) Renew(ctx context.Context, hosts []string, admin bool) error {
	unlock, err := in.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := in.Plan(ctx, hosts, true)
	if err := cmp.Or(err, p.refusal()); err != nil {
		return err
	}
	if admin {
		c, err := in.Certificates().Admin()
		if err == nil {
			err = in.Certificates().Renew(c)
		}
		if err != nil {
			return err
		}
	}
	for _, h := range p.Hosts {
		certificates, err := in.Certificates().Of(h.Host)
		if err == nil {
			err = in.renewOn(ctx, h, certificates)
		}
		if err != nil {
			return err
		}
	}
	for _, note := range p.Notes {
		in.Note("%s", note)
	}
	return nil
}
