// This file plans the renewal of keys and certificates. That happens on request, and at every apply and upgrade for
// certificates that are past half of their lifetime.

package plan

import (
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

const skippedRenewal = "its certificates are due for renewal, but are not renewed while its ca.crt differs from the folder's; run: forgeyard fleet renew"

// planRenewals adds the certificates that are due for renewal to the machine's plan. The plan's file changes must have been computed already.
func (h *HostPlan) planRenewals() {
	certificates := h.machine.Certificates
	// Check whether the machine's CA differs from the fleet folder's. The folder may predate a CA
	// rotation, and an upgrade must not reinstall the retired CA.
	otherAuthority := slices.ContainsFunc(certificates, func(c setup.Certificate) bool {
		authority := path.Join(path.Dir(c.Path), pki.CAFile)
		return slices.ContainsFunc(h.Changes, func(change Change) bool { return change.Path == authority && change.Action != Add })
	})
	var edited []Renewal
	for _, c := range certificates {
		switch action := h.machine.actionFor(c.Path, false); {
		case action == Keep: // The machine's certificate was replaced manually, so it does not matter when the copy in the fleet folder expires.
			if path.Base(c.Path) != "api.crt" {
				edited = append(edited, Renewal{c.Path, c.Expires, c})
			}
		// A certificate from another CA suggests that this copy of the fleet folder has missed a CA rotation.
		// But if that CA is retired, it is the machine that missed the rotation, so this case does not apply.
		case otherAuthority && c.Due && !c.Retired:
			h.Notes = append(h.Notes, skippedRenewal)
			return
		case c.Due:
			h.Renew = append(h.Renew, Renewal{c.Path, c.Expires, c})
		case action == Update && !otherAuthority:
			h.renewalUnfinished = true
		}
	}
	// If anything is renewed, also renew the certificates that were manually replaced on the machine. The
	// install step overwrites them with the fleet folder's copies, which may be expired or revoked.
	if h.Renew != nil || h.renewalUnfinished {
		h.Renew = append(h.Renew, edited...)
	}
}

// renewDue adds the certificate renewals to the plan. They come before any step that calls the fleet's API, because certificates may have expired.
func (p *Plan) renewDue() {
	for _, r := range p.Renew {
		p.renewOn(Machine{}, r.certificate)
	}
	for _, h := range p.Hosts {
		var due []setup.Certificate
		for _, r := range h.Renew {
			due = append(due, r.certificate)
		}
		if due != nil || h.renewalUnfinished {
			p.renewOn(h.machine, due...)
		}
	}
}

// renewOn adds a step that renews the given certificates in the fleet folder. If machine m was
// installed from that folder, a second step installs the new certificates there.
func (p *Plan) renewOn(m Machine, certificates ...setup.Certificate) {
	p.Steps = append(p.Steps, Step{Kind: RenewCertificates, Host: m.Host, Certificates: certificates})
	if !m.IsEmpty() && m.IsOurs() {
		p.add(InstallCertificates, m.Host, "")
	}
}

// Renew issues new certificates and installs them. Running processes load them without a restart. Renew works even if no daemon is running.
func Renew(f Facts, admin bool) Plan {
	p := compare(f, true)
	if admin {
		p.renewOn(Machine{}, f.Admin)
	}
	for _, m := range f.Machines {
		p.renewOn(m, m.Certificates...)
	}
	return p
}

// RotateKey plans a rotation of the key for stored secrets. It gives every daemon a new key, makes that the encryption key, and re-encrypts all secrets.
func RotateKey(f Facts) Plan {
	p := compare(f, true)
	p.refuse(f.keepKeys())
	for _, change := range []Kind{AddKey, PreferKey} {
		p.add(change, "", "")
		for _, m := range f.Machines {
			p.add(InstallKeys, m.Host, "")
		}
	}
	p.add(EncryptSecrets, "", "")
	return p
}
