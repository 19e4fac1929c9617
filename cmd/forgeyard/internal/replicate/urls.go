// This file builds the new URLs of the database's environment and of its applications.

package replicate

import (
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
)

func (p *Plan) checkURLsWereRead() error {
	for _, a := range p.facts.applications {
		if a.readFailure != nil {
			return refuse("correct the cause, and repeat the command; see: forgeyard env status "+a.Name,
				"the URLs of %s cannot be read: %s", a.Name, envops.Explain(a.readFailure))
		}
	}
	return nil
}

// chooseURLs decides which secrets get which URL.
func (p *Plan) chooseURLs() error {
	f := p.facts
	own := p.ownURL()
	p.urls, p.Secrets = map[string]map[string]string{f.Environment: {urlSecret: own.String()}}, map[string][]string{}
	for _, a := range f.applications {
		old, err := p.oldURLs(a)
		if err != nil {
			return err
		}
		if len(old) == 0 {
			continue
		}
		p.urls[a.Name], p.Secrets[a.Name] = map[string]string{}, slices.Sorted(maps.Keys(old))
		for secret, u := range old {
			p.urls[a.Name][secret] = withOptions(applicationURL(own, *u), f.appOptions())
		}
	}
	if strings.HasPrefix(own.Query().Get("sslmode"), "verify") && f.AppOptions == "" {
		p.warn("the applications get sslmode=require, which checks no certificate, and with which node-postgres " +
			"refuses a private authority; if their image has the certificate, name it with --app-options")
	}
	return nil
}

// chooseCorrections decides which secrets get new options once the move has opened the site.
func (p *Plan) chooseCorrections() {
	f := p.facts
	isApplication := func(name string) bool { return name != f.Environment }
	if f.AppOptions == "" || !f.record.InUse || slices.ContainsFunc(f.record.Stopped, isApplication) {
		return
	}
	p.Secrets = map[string][]string{}
	for _, a := range f.applications {
		if urls := f.record.URLs[a.Name]; len(urls) > 0 {
			p.Secrets[a.Name] = slices.Sorted(maps.Keys(urls))
		}
	}
}

// oldURLs returns the secrets of an application that are to be replaced.
func (p *Plan) oldURLs(a application) (map[string]*url.URL, error) {
	for _, secret := range slices.Sorted(maps.Keys(a.urls)) {
		if name := databaseOf(a.urls[secret]); name != p.Source {
			return nil, refuse("first copy that database with forgeyard recipe copy-database, store its new URL, and "+
				"restart the application", "%s of %s names the database %s, but only %s would move",
				secret, a.Name, name, p.Source)
		}
		// A role with grants or policies is limited on purpose, and the owner is not.
		switch role := a.urls[secret].User.Username(); {
		case role == p.facts.source.Superuser:
		case slices.Contains(p.facts.source.Roles, role) && !p.facts.WithoutRoles:
			return nil, refuse("add --without-roles, and then give that role its rights there, and store its URL",
				"%s of %s logs in as %s, and would get all rights of the database's owner", secret, a.Name, role)
		default:
			p.warn("%s of %s no longer logs in as %s, but as the database's owner", secret, a.Name, role)
		}
	}
	switch hasUsual := slices.Contains(a.stored, urlSecret); {
	case len(a.urls) > 0:
		return a.urls, nil
	case a.urls == nil && hasUsual:
		return p.assumeURL(a)
	case a.Live == nil:
		return nil, nil
	}
	return nil, refuse("let it connect with a secret such as DATABASE_URL, or remove the database from its uses",
		"%s has no secret with a URL of %s, so it would lose its database", a.Name, p.Environment)
}

// assumeURL stands in for a URL that cannot be read, if that can name only the moved database and its owner.
func (p *Plan) assumeURL(a application) (map[string]*url.URL, error) {
	const readable = "deploy it with an image that has sh"
	switch s := p.facts.source; {
	case len(s.Others) > 0:
		return nil, refuse(readable+", or first copy the other databases with forgeyard recipe copy-database, store "+
			"their new URLs, and drop them", "the URL of %s cannot be read, and may name another database than %s: %s",
			a.Name, p.Source, strings.Join(s.Others, ", "))
	case len(s.Roles) > 0 && !p.facts.WithoutRoles:
		return nil, refuse(readable+", or add --without-roles, which gives it all rights of the database's owner",
			"the URL of %s cannot be read, and may name a role with fewer rights: %s",
			a.Name, strings.Join(s.Roles, ", "))
	}
	p.warn("the URL of %s cannot be read, so it logs in as the database's owner, and its options are not kept; "+
		"--app-options gives them again", a.Name)
	return map[string]*url.URL{urlSecret: {Scheme: "postgres"}}, nil
}

// libpqOptions lists the options of the administrator's URL that also apply to the new role.
var libpqOptions = []string{
	"host", "port", "sslmode", "sslnegotiation", "channel_binding", "target_session_attrs", "connect_timeout",
}

// ownURL returns the URL with which the copy and the backups connect. It has no password.
func (p *Plan) ownURL() url.URL {
	f := p.facts
	if f.proxy != nil {
		u := *f.proxy
		u.User, u.Path = url.User(p.Name), "/"+p.Name
		return u
	}
	given, options := f.admin.Query(), url.Values{}
	for _, name := range libpqOptions {
		if given.Has(name) {
			options.Set(name, given.Get(name))
		}
	}
	if given.Get("sslrootcert") == "system" {
		options.Set("sslrootcert", "system")
	} else if mode := options.Get("sslmode"); f.server.Encrypted && slices.Contains([]string{"", "prefer"}, mode) {
		options.Set("sslmode", "require") // Some drivers use no TLS unless the URL asks for it.
	}
	// A pooler such as Supabase's needs the same suffix after each role's name.
	login := p.Name
	if tenant, has := strings.CutPrefix(f.admin.User.Username(), f.server.User+"."); has {
		login += "." + tenant
	}
	return url.URL{
		Scheme: "postgres", User: url.User(login), Host: f.admin.Host, Path: "/" + p.Name, RawQuery: encode(options),
	}
}

// applicationURL keeps the scheme and the options of the old URL, because they may belong to the application's driver.
func applicationURL(own, old url.URL) string {
	options, server := old.Query(), own.Query()
	for _, name := range []string{"host", "hostaddr", "port", "user", "password", "dbname"} {
		options.Del(name)
	}
	if mode := server.Get("sslmode"); mode != "" {
		maps.DeleteFunc(options, func(name string, _ []string) bool { return strings.HasPrefix(name, "ssl") })
		if strings.HasPrefix(mode, "verify") { // The application's image need not have the authority.
			mode = "require"
		}
		options.Set("sslmode", mode)
	}
	for _, name := range []string{"host", "port", "target_session_attrs"} {
		if server.Has(name) {
			options.Set(name, server.Get(name))
		}
	}
	own.Scheme, own.RawQuery = old.Scheme, encode(options)
	return own.String()
}

func (o Options) appOptions() url.Values {
	options, _ := url.ParseQuery(o.AppOptions) // Command.begin has checked them.
	return options
}

// withOptions overrides options of a URL. An empty value removes one.
func withOptions(address string, overrides url.Values) string {
	base, query, _ := strings.Cut(address, "?")
	options, _ := url.ParseQuery(query) // This package has encoded them.
	maps.Copy(options, overrides)
	for name := range overrides {
		if overrides.Get(name) == "" {
			options.Del(name)
		}
	}
	return strings.TrimSuffix(base+"?"+strings.ReplaceAll(encode(options), "%2F", "/"), "?")
}

// withPassword completes a URL of the plan.
func withPassword(address, password string) string {
	return strings.Replace(address, "@", ":"+strings.ReplaceAll(url.QueryEscape(password), "+", "%20")+"@", 1)
}
