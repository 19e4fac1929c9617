// This file parses, shows and validates the settings of the forges whose repositories are built.

package config

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

// Sources configures the forges from which repositories may be fetched. An API caller can
// choose a forge by name, but never give a URL or a credential.
type Sources struct {
	Forges []Forge `ron:"forges" doc:"GitHub(name, token), Gitea(name, url, token) or Git(name, url); the same on every daemon"`
}

// ForgeKind is Git, Gitea or GitHub.
type ForgeKind string

// The kinds of forge.
const (
	GitForge    ForgeKind = "Git"
	GiteaForge  ForgeKind = "Gitea" // also Forgejo
	GitHubForge ForgeKind = "GitHub"
)

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *ForgeKind) UnmarshalText(b []byte) error {
	return oneOf((*string)(k), string(b), string(GitForge), string(GiteaForge), string(GitHubForge))
}

// Forge configures one place that hosts repositories, which is a server or a local folder. In RON its
// kind is written as the type name, as in Gitea(...). In JSON it is the field "kind".
type Forge struct {
	Kind   ForgeKind     `ron:"kind" choices:"Git,Gitea,GitHub"`
	Name   string        `ron:"name"`
	URL    string        `ron:"url"`     // the repository NAME is at URL/NAME.git; optional for github.com
	APIURL string        `ron:"api_url"` // GitHub, optional
	User   string        `ron:"user"`    // User is the optional user name that is sent with Token for Git over HTTP.
	Token  SecretRef     `ron:"token"`
	AppID  int64         `ron:"app_id"`  // the id of a GitHub App; it is used with AppKey instead of Token
	AppKey SecretRef     `ron:"app_key"` // the App's private key, in PEM
	Secret SecretRef     `ron:"secret"`  // the webhook secret; without it the forge is only polled
	Poll   time.Duration `ron:"poll"`    // defaults to one minute
}

// minPoll is the shortest polling interval, so that a mistyped unit cannot flood a forge with requests.
const minPoll = 100 * time.Millisecond

// UnmarshalRON decodes one forge's settings. It also validates them, so that an error can show their position in the file.
func (f *Forge) UnmarshalRON(v ron.Value) error {
	type fields Forge // This type lacks UnmarshalRON, which avoids recursion.
	if _, err := ron.Decode(v, (*fields)(f)); err != nil {
		return err
	}
	if v.Name != "" && f.Kind.UnmarshalText([]byte(v.Name)) != nil || f.Kind == "" {
		return v.Errorf("the forge must be GitHub(…), Gitea(…) or Git(…)")
	}
	f.URL = userinput.Path(f.URL)
	if problem := f.problem(); problem != "" {
		return v.Errorf("forge %.64q: %s", f.Name, problem)
	}
	return nil
}

// problem says what is wrong with the forge; "" if nothing is.
func (f Forge) problem() string {
	app := f.AppID != 0 || !f.AppKey.IsZero()
	switch {
	case !publisherName.MatchString(f.Name):
		return "name must have 1 to 64 lower-case letters, digits, '.', '_' and '-'"
	case f.Poll != 0 && f.Poll < minPoll:
		return fmt.Sprintf("poll must be at least %s", minPoll)
	case f.Kind != GitHubForge && (app || f.APIURL != ""):
		return "only a GitHub forge accepts the fields api_url, app_id and app_key"
	case f.Kind == GitForge:
		return f.gitProblem()
	case f.User != "":
		return "only a Git forge accepts the field user"
	case !webURL(f.URL) && (f.Kind == GiteaForge || f.URL != ""), f.APIURL != "" && !webURL(f.APIURL):
		return "url must be http:// or https://, without credentials"
	case app && (f.AppID <= 0 || f.AppKey.IsZero() || !f.Token.IsZero()):
		return "give either token, or both app_id and app_key"
	case !app && f.Token.IsZero():
		return `token is missing; write token: File("path") or Env("NAME")`
	}
	return ""
}

func (f Forge) gitProblem() string {
	u, err := url.Parse(f.URL)
	web := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	switch {
	case strings.HasPrefix(f.URL, "-") || !filepath.IsAbs(f.URL) && !strings.Contains(f.URL, ":"):
		return `url must be an absolute folder, or what comes before a repository's name in its URL, such as "ssh://git@example.org/"`
	case web && !webURL(f.URL) || userinput.HidePasswords(f.URL) != f.URL:
		return `url must not hold credentials; write token: File("path"), and user if the server needs one`
	case !web && (f.User != "" || !f.Token.IsZero()):
		return "user and token may be set only for an http:// or https:// URL; ssh uses the key of the daemon's user"
	}
	return ""
}

// String returns the forge in RON syntax. It holds references to secrets, never the secrets.
func (f Forge) String() string {
	fields := []string{"name: " + quote(f.Name)}
	for _, x := range []struct{ name, value string }{
		{"url", quote(f.URL)}, {"api_url", quote(f.APIURL)}, {"user", quote(f.User)}, {"token", f.Token.String()},
		{"app_id", fmt.Sprint(f.AppID)}, {"app_key", f.AppKey.String()}, {"secret", f.Secret.String()}, {"poll", quote(f.Poll.String())},
	} {
		if x.value != `""` && x.value != "None" && x.value != "0" && x.value != `"0s"` {
			fields = append(fields, x.name+": "+x.value)
		}
	}
	return string(f.Kind) + "(" + strings.Join(fields, ", ") + ")"
}

func (c *checker) forges() {
	seen := map[string]bool{}
	for i, f := range c.l.Source.Forges {
		if seen[f.Name] {
			c.invalid(c.item("source.forges", i), "rename one of them; repositories refer to a forge by its name", "two forges are named %q", f.Name)
		}
		seen[f.Name] = true
	}
	if public := c.l.API.PublicURL; public != "" && (!webURL(public) || strings.ContainsAny(public, "?#")) {
		c.invalid("api.public_url", `write it like "https://ci.example.org:7480"`, "%q is not an http:// or https:// URL", public)
	}
}

// HostNames returns api.hosts and the name in api.public_url.
func (a API) HostNames() []string {
	names := append([]string{}, a.Hosts...)
	if u, err := url.Parse(a.PublicURL); err == nil && u.Hostname() != "" {
		names = append(names, u.Hostname())
	}
	return names
}
