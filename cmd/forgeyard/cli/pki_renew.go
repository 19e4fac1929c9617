// This file implements forgeyard pki renew, extend, revoke and issue api.

package cli

import (
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func validFor(days int) (pki.Validity, error) {
	if days < 1 || days > 3650 {
		return pki.Validity{}, shell.Usagef("for example --days 365", "--days must be between 1 and 3650")
	}
	return pki.Validity{NotAfter: time.Now().AddDate(0, 0, days)}, nil
}

// record adds an issued certificate to the CA's list. A failure is only a warning, because the certificate is already
// written and the CA's directory may be read-only.
func (a *app) record(issued *pki.Issued, dir string) {
	if err := issued.Record(dir); err != nil {
		_, _ = a.IO.Err.Write([]byte("warning: keep a copy of the certificate in order to revoke it: " + shell.Clean(err.Error()) + "\n"))
	}
}

func (a *app) issueAPI(dir, out string, hosts []string, v pki.Validity) error {
	if len(hosts) == 0 {
		return shell.Usagef("for example --host ci.example.org --host 10.0.0.11", "an API certificate needs --host")
	}
	for _, host := range hosts {
		if err := pki.CheckHost(host); err != nil {
			return shell.Usagef("give a name or an address alone, without scheme or port", "--host: %s", err.Error())
		}
	}
	ca, err := pki.LoadAuthority(dir)
	if err != nil {
		return err
	}
	issued, err := pki.IssueAPI(dir, hosts, v)
	if err != nil {
		return err
	}
	doc := Issued{
		APIVersion: shell.APIVersion, Kind: "APICertificate", Cluster: ca.Cluster(), Subject: strings.Join(hosts, ","), ID: hosts[0],
		CA: filepath.Join(dir, pki.APICAFile), Expires: issued.Certificate.NotAfter.UTC(), Serial: pki.SerialOf(issued.Certificate),
	}
	if doc.Cert, doc.Key, err = issued.Write(out, "api"); err != nil {
		return err
	}
	return a.Print(shell.Result{Doc: doc, Names: []string{"api/" + doc.ID}, Draw: func(p *shell.Painter) {
		drawIssued(p, doc)
		p.Line("next: set api.tls, api.cert and api.key on the daemons; clients trust the authority above:")
		p.Line("  curl --cacert %s https://%s:7480/readyz", doc.CA, doc.ID)
	}})
}

func drawIssued(p *shell.Painter, doc Issued) {
	p.Line("issued %s", doc.Subject)
	p.Line("  certificate %s", doc.Cert)
	p.Line("  key         %s", doc.Key)
	p.Line("  authority   %s", doc.CA)
	p.Line("  serial      %s", doc.Serial.String())
	p.Line("  expires     %s", doc.Expires.Format(time.DateOnly))
}

// renewal is the output of pki renew.
type renewal struct {
	APIVersion   string    `json:"apiVersion"`
	Kind         string    `json:"kind"`
	Certificates []renewed `json:"certificates"`
}

type renewed struct {
	Cert    string            `json:"cert"`
	Holder  string            `json:"holder"`
	Serial  fsm.CertificateID `json:"serial"`
	Expires time.Time         `json:"expires"`
}

func (a *app) pkiRenewCommand() *cobra.Command {
	var dir string
	var days int
	c := &cobra.Command{
		Use: "renew CERT...", Short: "Replace certificates and their keys in place", Args: shell.Args(1, 10000, "CERT..."),
		Long: "Replace each NAME.crt and its NAME.key by new ones for the same holder, and update the ca.crt beside them.\n" +
			"Daemons and agents load replaced files within seconds. The old certificate stays valid until it expires or is revoked.",
		Example: "  forgeyard pki renew /var/lib/forgeyard/identity/node.crt --dir pki",
		RunE: func(_ *cobra.Command, files []string) error {
			v, err := validFor(days)
			if err != nil {
				return err
			}
			doc := renewal{APIVersion: shell.APIVersion, Kind: "Renewal"}
			for _, file := range files {
				var issued *pki.Issued
				if issued, err = pki.Renew(dir, file, v); err != nil {
					break
				}
				a.record(issued, dir)
				leaf := issued.Certificate
				doc.Certificates = append(doc.Certificates, renewed{file, holderOf(leaf), pki.SerialOf(leaf), leaf.NotAfter.UTC()})
			}
			if doc.Certificates == nil {
				return err
			}
			return errors.Join(err, a.Print(doc.result())) // Print the result even after an error, to show which certificates were already replaced.
		},
	}
	c.Flags().StringVar(&dir, "dir", "pki", "directory of the authority")
	c.Flags().IntVar(&days, "days", 365, "days until it expires")
	return c
}

func (a *app) pkiExtendCommand() *cobra.Command {
	var dir string
	c := &cobra.Command{
		Use: "extend", Short: "Make the authorities valid for ten years from now", Args: shell.NoArguments,
		Long: "Replace ca.crt and api-ca.crt by certificates for the same keys that last ten years. It needs no running fleet,\n" +
			"and also works after they have expired. To replace the key of the cluster's authority, use pki rotate.",
		Example: "  forgeyard pki extend --dir fleet/pki",
		RunE: func(c *cobra.Command, _ []string) error {
			v := pki.Validity{NotAfter: time.Now().Add(pki.AuthorityLifetime).Truncate(time.Second).UTC()}
			files, err := shell.UntilInterrupted(c.Context(), func() ([]string, error) { return pki.ExtendAuthorities(dir, v) })
			if err != nil {
				return err
			}
			a.WorkOn(folderOfAuthority(dir))
			return a.Print(shell.Result{Doc: extension{shell.APIVersion, "Extension", files, v.NotAfter}, Names: files, Draw: func(p *shell.Painter) {
				for _, file := range files {
					p.Line("extended until %s: %s", v.NotAfter.Format(time.DateOnly), file)
				}
				p.Prose("next: renew every certificate with %s or forgeyard pki renew, and give these files to CI jobs and other clients",
					a.Advice("forgeyard fleet renew"))
			}})
		},
	}
	c.Flags().StringVar(&dir, "dir", "pki", "directory of the authority")
	return c
}

// extension is the output of `forgeyard pki extend`.
type extension struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	Files      []string  `json:"files"`
	Expires    time.Time `json:"expires"`
}

func (doc renewal) result() shell.Result {
	r := shell.Result{Doc: doc}
	for _, c := range doc.Certificates {
		r.Names = append(r.Names, c.Holder)
	}
	r.Draw = func(p *shell.Painter) {
		for _, c := range doc.Certificates {
			p.Line("renewed %s until %s: %s", c.Holder, c.Expires.Format(time.DateOnly), c.Cert)
		}
	}
	return r
}

func holderOf(c *x509.Certificate) string {
	if s, err := pki.SubjectOf(c); err == nil {
		return string(s.Kind) + "/" + s.ID
	}
	return "api"
}

func (a *app) pkiRevokeCommand() *cobra.Command {
	var req model.RevokeRequest
	var dir, serial string
	var yes bool
	c := &cobra.Command{
		Use: "revoke CERT | node|agent|host|admin ID", Short: "Make the fleet refuse a certificate", Args: shell.Args(0, 2, "CERT | node|agent|host|admin ID"),
		Long: "Make every daemon refuse a certificate and close its connections. Name the certificate's file, its serial, or its\n" +
			"holder: that revokes every certificate of the holder of which --dir has a copy. This cannot be undone, and\n" +
			"needs the administration socket or an admin certificate.",
		Example: "  forgeyard pki revoke pki/agent-7/agent.crt --yes\n  forgeyard pki revoke admin oncall --reason \"laptop lost\"",
		PreRun:  a.StepUp,
		RunE: func(c *cobra.Command, given []string) (err error) {
			named, err := shell.UntilInterrupted(c.Context(), func() (revocation, error) { return toRevoke(dir, serial, given) })
			if err != nil {
				return err
			}
			if !named.cluster.IsZero() {
				if err := a.checkCluster(c.Context(), named.cluster); err != nil {
					return err
				}
			}
			req.Holder, req.Certificates = named.Holder, named.Certificates
			var doc model.Revoked
			plan := req
			plan.DryRun = true
			if doc, err = shell.Call1(c.Context(), a.App, (*client.Client).Revoke, plan); err != nil {
				return err
			}
			if !req.DryRun && len(doc.Revoked) > 0 {
				danger := "this revokes " + shell.Plural(len(doc.Revoked), "certificate") + " of " + req.Holder + " permanently" + cutsOff(doc)
				if err := a.Confirm(c.Context(), yes, danger, "Go on?"); err != nil {
					return err
				}
				if doc, err = shell.Call1(c.Context(), a.App, (*client.Client).Revoke, req); err != nil {
					return err
				}
			}
			doc.DryRun = req.DryRun
			return a.Print(revokedResult(doc, req.Holder))
		},
	}
	c.Flags().StringVar(&dir, "dir", "pki", "directory of the authority, to find a holder's certificates")
	c.Flags().StringVar(&serial, "serial", "", "the certificate's serial, as pki status -o wide shows it")
	c.Flags().StringVar(&req.Reason, "reason", "", "the reason, which is recorded in the audit log")
	c.Flags().BoolVar(&req.DryRun, "dry-run", false, "show what would happen and change nothing")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return c
}

func cutsOff(doc model.Revoked) string {
	if len(doc.InUseBy) == 0 {
		return ""
	}
	return " and cuts off " + strings.Join(doc.InUseBy, ", ")
}

func revokedResult(doc model.Revoked, holder string) shell.Result {
	return shell.Result{Doc: doc, Names: []string{holder}, Draw: func(p *shell.Painter) {
		verb := "revoked"
		if doc.DryRun {
			verb = "dry run: would revoke"
		}
		for _, id := range doc.Revoked {
			p.Line("%s certificate %s of %s", verb, id.String(), holder)
		}
		for _, id := range doc.Already {
			p.Line("certificate %s was revoked before", id.String())
		}
		if len(doc.InUseBy) > 0 {
			p.Prose("this cuts off %s", strings.Join(doc.InUseBy, ", "))
		}
	}}
}

// revocation is a request to revoke certificates, with the cluster that issued them. The cluster is unknown if only a serial number was given.
type revocation struct {
	model.RevokeRequest
	cluster fsm.ClusterID
}

// toRevoke finds the certificates that the command line names.
func toRevoke(dir, serial string, given []string) (req revocation, err error) {
	const hint = "name a certificate's file, a holder such as: agent agent-7, or --serial"
	var certs []*x509.Certificate
	switch {
	case (serial == "") == (len(given) == 0):
		return req, shell.Usagef(hint, "name the certificate in exactly one way")
	case serial != "":
		id, err := fsm.ParseCertificateID(strings.ReplaceAll(serial, ":", ""))
		if err != nil {
			return req, shell.Usagef(hint, "--serial: %s", err.Error())
		}
		expires := fsm.UnixMilli(time.Now().Add(pki.AuthorityLifetime).UnixMilli()) // The real expiry is unknown, so assume the longest possible lifetime.
		req.Holder, req.Certificates = "an unnamed holder", []fsm.Revocation{{ID: id, Expires: expires}}
		return req, nil
	case len(given) == 2:
		if _, err := os.Stat(dir); err != nil {
			return req, shell.Usagef("name the authority's directory with --dir", "%s", err.Error())
		}
		certs = slices.DeleteFunc(pki.IssuedTo(dir, pki.Kind(given[0]), given[1]), func(c *x509.Certificate) bool { return time.Now().After(c.NotAfter) })
		if len(certs) == 0 {
			return req, shell.Usagef(hint, "%s has no copy of a valid certificate of %s %s", dir, given[0], given[1])
		}
	default:
		cert, err := pki.ReadCertificate(given[0])
		if err != nil {
			return req, err
		}
		if _, err := pki.SubjectOf(cert); err != nil {
			return req, shell.Usagef("an authority is replaced with forgeyard pki rotate",
				"%s is not the certificate of a node, an agent, a host or an admin", given[0])
		}
		certs = append(certs, cert)
	}
	subject, _ := pki.SubjectOf(certs[0]) // The error is ignored, because both branches above have validated the certificate.
	req.Holder, req.cluster = holderOf(certs[0]), subject.Cluster
	for _, c := range certs {
		req.Certificates = append(req.Certificates, fsm.Revocation{ID: pki.SerialOf(c), Expires: fsm.UnixMilli(c.NotAfter.UnixMilli())})
	}
	return req, nil
}
