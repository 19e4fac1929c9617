// This file serves the routes of domains: listing them, and storing and removing certificates that users supply themselves (`tls: own`).

package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// maxCertificate is the maximum size of a certificate chain together with its private key, in bytes.
const maxCertificate = 64 << 10

func (a API) domainRoutes() []access.Route {
	list := access.JSONOf[model.DomainList]()
	// A wildcard certificate can serve several environments, so storing one needs an unscoped permission.
	owner := &access.Scope{Of: "environment", Name: func(_ http.ResponseWriter, r *http.Request) (name string, err error) {
		if model.CheckDomain(r.PathValue("name")) != nil {
			return "", nil
		}
		const ownerSQL = `SELECT coalesce(max(environment), '') FROM forge.domains WHERE name = $1 AND name NOT LIKE '*%'`
		err = a.Store.QueryRow(r.Context(), ownerSQL, r.PathValue("name")).Scan(&name)
		return name, err
	}}
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/domains", Permission: access.EnvRead, Scope: access.AnyScope(), Handler: access.JSON(a.listDomains),
			Doc: &access.Doc{Summary: "List domains and their certificates", Response: list},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/domains/{name}/certificate", Permission: access.EnvManage,
			Scope: owner, Activity: access.Write, Audit: "domain.set",
			Handler: access.JSON(a.setCertificate),
			Doc:     &access.Doc{Summary: "Store a certificate for tls: own", Request: access.JSONOf[model.CertificateRequest](), Response: list},
		},
		{
			Method: http.MethodPost, Pattern: "/v1/domains/{name}/certificate/remove", Permission: access.EnvManage,
			Scope: owner, Activity: access.Write, Audit: "domain.remove",
			Handler: access.JSON(a.removeCertificate), Doc: &access.Doc{Summary: "Remove a stored certificate that no domain needs", Response: list},
		},
	}
}

func (a API) ownCertificates(ctx context.Context) (list []model.Certificate, err error) {
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &list, `SELECT certificate FROM forge.own_certificates ORDER BY name`)
	})
	return list, err
}

// domainList returns the domains that the caller may read.
func (a API) domainList(ctx context.Context) (model.DomainList, error) {
	list, who := model.DomainList{Meta: meta("DomainList"), Domains: []model.Domain{}}, access.CallerOf(ctx)
	s, err := a.read(ctx, "")
	if err != nil {
		return list, err
	}
	unused, err := a.ownCertificates(ctx)
	if err != nil {
		return list, err
	}
	for _, e := range s.Environments {
		for _, d := range (place{e, s}).judged().DomainStates() {
			unused = slices.DeleteFunc(unused, func(c model.Certificate) bool { return usesOwn(d, c.Name) })
			if who.MayOn(access.EnvRead, e.Name) {
				list.Domains = append(list.Domains, d)
			}
		}
	}
	if a.Console != "" {
		console := a.consoleState(s)
		if !who.May(access.EnvRead) {
			console.Detail = "" // The detail may name an environment or a host that the caller may not see.
		}
		list.Domains = append(list.Domains, console)
	}
	for _, c := range unused {
		if who.May(access.EnvRead) {
			list.Domains = append(list.Domains, model.Domain{
				Name: c.Name, TLS: model.TLSOwn, State: model.DomainUnused, Detail: "no environment with tls: own needs this certificate", Certificate: &c,
			})
		}
	}
	slices.SortStableFunc(list.Domains, func(a, b model.Domain) int { return strings.Compare(a.Name, b.Name) })
	err = a.Store.QueryRow(ctx, `SELECT coalesce(max(public), '') FROM forge.issuer_keys WHERE name = $1`, record.LocalKey).Scan(&list.LocalAuthority)
	return list, err
}

func usesOwn(d model.Domain, name string) bool {
	return d.TLS == model.TLSOwn && d.Certificate != nil && d.Certificate.Name == name
}

func (a API) listDomains(_ http.ResponseWriter, r *http.Request) (int, model.DomainList, error) {
	list, err := a.domainList(r.Context())
	return http.StatusOK, list, err
}

// usersOf returns the domains that a stored certificate serves.
func (a API) usersOf(ctx context.Context, name string) (int, model.DomainList, error) {
	list, err := a.domainList(ctx)
	list.Domains = slices.DeleteFunc(list.Domains, func(d model.Domain) bool { return !usesOwn(d, name) })
	return http.StatusOK, list, err
}

func (a API) certificateName(r *http.Request) (string, error) {
	name := r.PathValue("name")
	if err := model.CheckDomain(name); err != nil {
		return "", model.ErrInvalid.Because("%v", err)
	}
	access.Describe(r.Context(), "domain/"+name, "")
	return name, a.haveKey()
}

func (a API) setCertificate(w http.ResponseWriter, r *http.Request) (_ int, list model.DomainList, err error) {
	var in model.CertificateRequest
	if access.ReadJSON(w, r, &in) != nil { // Do not pass on the JSON decoder's error, because it could quote the private key.
		return 0, list, access.ErrBadRequest.Because("the body is not the expected JSON document").Hinted("its fields are in /v1/openapi.json")
	}
	name, err := a.certificateName(r)
	if err != nil {
		return 0, list, err
	}
	text, facts, err := readCertificate(name, in, time.Now())
	if err != nil {
		return 0, list, err
	}
	write, err := a.Vault.Prepare(r.Context(), record.CertificateScope(name), map[string]string{string(model.TLSOwn): text}, caller(r))
	if err != nil {
		return 0, list, err
	}
	err = a.Store.Batch(r.Context(), func(b *pgx.Batch) {
		write.Queue(b)
		b.Queue(`INSERT INTO forge.own_certificates VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET certificate = $2`, name, facts)
	})
	if err != nil {
		return 0, list, a.Vault.Explain(r.Context(), err)
	}
	a.Bus.Notify(events.Rollouts)
	return a.usersOf(r.Context(), name)
}

// readCertificate validates an uploaded certificate chain and its key, and returns them in the form that hosts get. The leaf may be anywhere in the chain.
func readCertificate(name string, in model.CertificateRequest, now time.Time) (string, model.Certificate, error) {
	refuse := func(format string, args ...any) (string, model.Certificate, error) {
		return "", model.Certificate{}, model.ErrCertificate.Because(format, args...)
	}
	if len(in.Chain)+len(in.Key) > maxCertificate {
		return refuse("the chain and the key have more than %d bytes", maxCertificate)
	}
	chain, keys := blocksOf(in.Chain, "CERTIFICATE"), blocksOf(in.Key, "PRIVATE KEY")
	switch {
	case len(chain) == 0:
		return refuse("the chain has no certificate in PEM")
	case len(chain) < certificatesBegun(in.Chain):
		return refuse("the chain has a certificate that is cut off or damaged: it has PEM markers for %d certificates, and only %d can be read",
			certificatesBegun(in.Chain), len(chain))
	case len(keys) == 0:
		return refuse("the key is not a private key in PEM")
	case strings.Contains(keys[0], "ENCRYPTED"):
		return refuse("the key has a password; remove it with: openssl pkey -in KEY -out PLAIN")
	}
	for i, text := range chain {
		block, _ := pem.Decode([]byte(text)) // Decode cannot fail, because blocksOf has encoded this text.
		if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			return refuse("certificate %d of the chain is damaged: %v", i+1, err)
		}
	}
	for i := range chain {
		text := chain[i] + strings.Join(slices.Delete(slices.Clone(chain), i, i+1), "") + keys[0]
		pair, err := tls.X509KeyPair([]byte(text), []byte(text))
		if err != nil {
			continue
		}
		switch leaf := pair.Leaf; {
		case !covers(leaf, name):
			return "", model.Certificate{}, model.ErrCertificate.Because("the certificate is for %.300q, not for %s", leaf.DNSNames, name).
				Hinted("store it under one of its names")
		case now.After(leaf.NotAfter) || now.Before(leaf.NotBefore):
			return "", model.Certificate{}, model.ErrCertificate.Because("the certificate has expired or is not valid yet: it is valid from %s to %s",
				leaf.NotBefore.Format(minute), leaf.NotAfter.Format(minute)).Hinted("give one that is valid now")
		}
		return text, record.Describe(name, pair.Leaf, pair.Certificate), nil
	}
	return refuse("the key belongs to no certificate of the chain")
}

// certificatesBegun counts the certificates in a PEM text by their BEGIN lines, including damaged ones, which pem.Decode skips without an error.
func certificatesBegun(text string) int {
	text = string(userinput.Text([]byte(text)))
	return max(strings.Count(text, "BEGIN CERTIFICATE-"), strings.Count(text, "END CERTIFICATE-"))
}

func covers(leaf *x509.Certificate, name string) bool {
	return slices.ContainsFunc(leaf.DNSNames, func(has string) bool {
		return strings.EqualFold(has, name) || strings.EqualFold(has, model.Wildcard(name))
	})
}

// blocksOf returns the PEM blocks in text whose type has the given suffix. It accepts PEM files that
// were concatenated without a newline between them.
func blocksOf(text, ending string) (blocks []string) {
	rest := userinput.Text([]byte(strings.ReplaceAll(text, "----------", "-----\n-----")))
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return blocks
		}
		if strings.HasSuffix(block.Type, ending) {
			blocks = append(blocks, string(pem.EncodeToMemory(block)))
		}
	}
}

func (a API) removeCertificate(_ http.ResponseWriter, r *http.Request) (_ int, list model.DomainList, err error) {
	name, err := a.certificateName(r)
	if err != nil {
		return 0, list, err
	}
	ctx := r.Context()
	s, err := a.read(ctx, "")
	if err != nil {
		return 0, list, err
	}
	own, err := a.ownCertificates(ctx)
	if err != nil {
		return 0, list, err
	}
	if err := requireReadable(ctx, s, ""); err != nil {
		return 0, list, err
	}
	stored := func(name string) bool {
		return slices.ContainsFunc(own, func(c model.Certificate) bool { return c.Name == name })
	}
	if !stored(name) {
		return 0, list, access.ErrNotFound.Because("no certificate is stored under %s", name).
			Hinted("to remove a domain, take it out of its environment's domains and run: forgeyard env set")
	}
	for _, e := range s.Environments {
		for _, d := range (place{e, s}).judged().DomainStates() {
			if wide := model.Wildcard(d.Name); usesOwn(d, name) && (wide == name || !stored(wide) || !access.CallerOf(ctx).May(access.EnvManage)) {
				return 0, list, model.ErrState.Because("the domain %s of %s has no other certificate, so this one cannot be removed",
					d.Name, nameFor(ctx, e.Name)).
					Hinted("first remove the domain from the environment, or change the environment's `tls` setting")
			}
		}
	}
	// Delete the row last, so that a request which has failed halfway can be repeated.
	if _, err = a.Vault.Remove(ctx, record.CertificateScope(name), []string{string(model.TLSOwn)}); err == nil {
		_, err = a.Store.Exec(ctx, `DELETE FROM forge.own_certificates WHERE name = $1`, name)
	}
	if err != nil {
		return 0, list, err
	}
	a.Bus.Notify(events.Rollouts)
	return a.listDomains(nil, r)
}
