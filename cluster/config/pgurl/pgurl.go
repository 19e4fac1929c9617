// Package pgurl reads PostgreSQL's connection strings, in the forms in which providers print them and drivers take
// them. No error quotes a connection string or one of its values, because those hold passwords.
//
// This file splits a connection string into its parameters, and writes it again.
package pgurl

import (
	"cmp"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Parameters holds the parts of a connection string under libpq's keys, such as host, dbname and sslmode. The keys
// host and port may have lists with commas. A driver's own parameters are kept as they were written.
type Parameters map[string]string

// ErrMalformed means that a URL cannot be split, which is usually due to its password.
var ErrMalformed = errors.New("the connection string is malformed; " +
	"in a URL, write special characters of the password as %40 for @, %2F for /, %23 for # and so on")

var (
	errUnknownForm = errors.New("it is not a URL like postgres://ROLE:PASSWORD@HOST:PORT/DATABASE")
	errCommand     = errors.New("it is a command line of psql with options; " +
		"write its values as postgres://ROLE:PASSWORD@HOST:PORT/DATABASE")
	errDotNet = errors.New("it is a connection string for .NET; " +
		"write its values as postgres://ROLE:PASSWORD@HOST:PORT/DATABASE")
	errKeywords    = errors.New("it is no list of keys and values like host=HOST user=ROLE password='PASSWORD'")
	errPlaceholder = errors.New("it has a placeholder instead of the password; put the password there")
)

var (
	// anyScheme matches the schemes of libpq, of JDBC, and of libraries that name their driver, as SQLAlchemy does.
	anyScheme   = lazyregexp.New(`^(?i)(jdbc:)?(postgres|postgresql|postgis|pgsql)(\+\w+)?://`)
	keywordForm = lazyregexp.New(`^[a-z_]+\s*=`)
	keyword     = lazyregexp.New(`^(?s)([\w.-]+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s'\\]|\\.)(?:[^\s\\]|\\.)*)|$)\s*`)
	escaped     = lazyregexp.New(`(?s)\\(.)`)
	dotNetForm  = lazyregexp.New(`^(?i)(host|server|user id|username|database)=[^;]*;\s*\w[\w ]*=`)
	assignment  = lazyregexp.New(`^(export\s+)?[A-Z_]*(URL|URI|DSN)=`)
	psqlCommand = lazyregexp.New(`^(\$ )?(PG[A-Z]+=\S+\s+)*psql\s+`)
	placeholder = lazyregexp.New(`^(?i)[\[{<](your|enter)?[-_ ]?(sql[-_]user[-_])?password[\]}>]$`)
	// addressInName matches the database's name in a URL whose password has an unescaped slash.
	addressInName = lazyregexp.New(`@.*[/:]`)
)

// IsURL reports whether a text begins like a URL that libpq takes as it is.
func IsURL(text string) bool {
	return strings.HasPrefix(text, "postgres://") || strings.HasPrefix(text, "postgresql://")
}

// IsAnyURL reports whether a text begins like any driver's URL of PostgreSQL.
func IsAnyURL(text string) bool { return anyScheme.MatchString(text) }

// IsKeywords reports whether a text begins like libpq's list of keys and values.
func IsKeywords(text string) bool { return keywordForm.MatchString(text) }

// Unwrap returns a connection string without the quotes, the word psql or the variable's name that were copied with it.
func Unwrap(text string) string {
	text = assignment().ReplaceAllString(strings.TrimSpace(text), "")
	text = strings.TrimPrefix(text, "$ ")
	if rest, found := strings.CutPrefix(text, "psql "); found && !strings.HasPrefix(strings.TrimSpace(rest), "-") {
		text = strings.TrimSpace(rest)
	}
	for _, quotes := range [][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"‘", "’"}} {
		if inner, found := strings.CutPrefix(text, quotes[0]); found && strings.HasSuffix(inner, quotes[1]) {
			return strings.TrimSpace(strings.TrimSuffix(inner, quotes[1]))
		}
	}
	return text
}

// Parse reads a connection string. It translates what other drivers' parameters ask of TLS into libpq's, and returns
// an error for one that it cannot translate.
func Parse(text string) (Parameters, error) {
	p, err := Split(text)
	if err != nil {
		return nil, err
	}
	return p, p.translateTLS()
}

// Split is like Parse, but leaves the parameters about TLS as they are. It is for reading an application's own URL.
func Split(text string) (p Parameters, err error) {
	switch text = Unwrap(text); {
	case IsAnyURL(text):
		p, err = splitURL(text)
	case psqlCommand.MatchString(text):
		err = errCommand
	case dotNetForm.MatchString(text):
		err = errDotNet
	case IsKeywords(text):
		p, err = splitKeywords(text)
	default:
		err = errUnknownForm
	}
	if err != nil {
		return nil, err
	}
	if placeholder.MatchString(p["password"]) {
		return nil, errPlaceholder
	}
	return p, nil
}

// Normalize returns a connection string that libpq and pgx read as [Parse] does. That is the text itself if they can.
func Normalize(text string) (string, error) {
	given, err := Split(text)
	if err != nil {
		return "", err
	}
	p := maps.Clone(given)
	if err := p.translateTLS(); err != nil {
		return "", err
	}
	if text = Unwrap(text); maps.Equal(p, given) && (IsURL(text) || IsKeywords(text)) {
		return text, nil
	}
	return p.URL(), nil
}

// splitURL does not use net/url for the whole URL, because libpq accepts a list of hosts with ports.
func splitURL(text string) (Parameters, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	isJDBC := strings.HasPrefix(strings.ToLower(scheme), "jdbc:")
	login := ""
	if at := strings.IndexAny(rest, "@/"); at >= 0 && rest[at] == '@' {
		login, rest = rest[:at], rest[at+1:]
	}
	rest, query, _ := strings.Cut(rest, "?")
	servers, name, _ := strings.Cut(rest, "/")
	hosts, ports, err := splitServers(servers)
	if err != nil || addressInName.MatchString(name) || strings.Contains(name, "@") && login == "" {
		return nil, ErrMalformed
	}
	p := Parameters{"host": hosts, "port": ports, "dbname": name}
	p["user"], p["password"], _ = strings.Cut(login, ":")
	if isJDBC {
		query = strings.ReplaceAll(query, "+", "%20")
	}
	for pair := range strings.SplitSeq(query, "&") {
		key, value, _ := strings.Cut(pair, "=")
		p[key] = value
	}
	for key, value := range p {
		if p[key], err = url.PathUnescape(value); err != nil || strings.ContainsAny(p[key], "\x00\n") {
			return nil, ErrMalformed
		}
	}
	p.dropEmpty()
	if isJDBC {
		p.applyJDBCDefaults()
	}
	return p, nil
}

func splitServers(servers string) (hostList, portList string, err error) {
	var hosts, ports []string
	for server := range strings.SplitSeq(servers, ",") {
		host, port := server, ""
		if colon := strings.LastIndex(server, ":"); colon > strings.LastIndex(server, "]") {
			host, port = server[:colon], server[colon+1:]
		}
		if strings.ContainsAny(host, "@ ") || strings.Trim(port, "0123456789") != "" {
			return "", "", ErrMalformed
		}
		hosts, ports = append(hosts, strings.Trim(host, "[]")), append(ports, port)
	}
	return strings.Join(hosts, ","), strings.Join(ports, ","), nil
}

func splitKeywords(text string) (Parameters, error) {
	p := Parameters{}
	for text != "" {
		m := keyword().FindStringSubmatch(text)
		if m == nil || strings.Contains(m[0], "\x00") {
			return nil, errKeywords
		}
		p[m[1]] = escaped().ReplaceAllString(m[2]+m[3], "$1")
		text = text[len(m[0]):]
	}
	p.dropEmpty()
	return p, nil
}

// dropEmpty deletes the parts that were left out. A bare word about TLS stays, so that it is obeyed or refused.
func (p Parameters) dropEmpty() {
	maps.DeleteFunc(p, func(key, value string) bool {
		isBareWord := mentionsTLS(key) && !slices.Contains(libpqTLS, key)
		return value == "" && !isBareWord || key == "port" && strings.Trim(value, ",") == ""
	})
}

// Database returns the name of the database, which defaults to that of the role.
func (p Parameters) Database() string { return cmp.Or(p["dbname"], p["user"]) }

// Address returns the servers and the database, as people are shown them.
func (p Parameters) Address() string {
	return strings.Join(p.servers(cmp.Or(p["hostaddr"], p["host"]), "5432"), ",") + "/" + p.Database()
}

// Route returns a text that two connection strings share only if they lead to the same database, whatever their role.
// The map hosts has the addresses of names that only the caller can resolve.
func (p Parameters) Route(hosts map[string]string) string {
	resolved := maps.Clone(p)
	resolved["host"] = cmp.Or(hosts[p["host"]], p["host"])
	// A provider's gateway may choose the server by a suffix of the role, or by the options.
	tenant := ""
	if i := strings.IndexAny(p["user"], ".@"); i >= 0 {
		tenant = p["user"][i:]
	}
	return strings.Join([]string{resolved.Address(), tenant, p["options"]}, "\n")
}

// servers pairs each of the hosts with its port.
func (p Parameters) servers(hosts, defaultPort string) (servers []string) {
	ports := strings.Split(p["port"], ",")
	for i, host := range strings.Split(hosts, ",") {
		if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		if port := cmp.Or(ports[min(i, len(ports)-1)], defaultPort); port != "" {
			host += ":" + port
		}
		servers = append(servers, host)
	}
	return servers
}

var plainServers = lazyregexp.New(`^[\w.:,-]+ [\d,]*$`)

// URL returns the parameters as a URL of libpq.
func (p Parameters) URL() string {
	rest := maps.Clone(p)
	take := func(key string) string {
		delete(rest, key)
		return escape(p[key])
	}
	text := "postgres://"
	if p["user"] != "" {
		text += strings.TrimSuffix(take("user")+":"+take("password"), ":") + "@"
	}
	if plainServers.MatchString(p["host"] + " " + p["port"]) { // A socket's folder stays a parameter.
		text += strings.Join(p.servers(p["host"], ""), ",")
		delete(rest, "host")
		delete(rest, "port")
	}
	text += "/" + take("dbname")
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(rest)) {
		pairs = append(pairs, key+"="+escapePath(rest[key]))
	}
	return strings.TrimSuffix(text+"?"+strings.Join(pairs, "&"), "?")
}

// escape writes a space as %20, because libpq takes + literally.
func escape(value string) string { return strings.ReplaceAll(url.QueryEscape(value), "+", "%20") }

func escapePath(value string) string { return strings.ReplaceAll(escape(value), "%2F", "/") }
