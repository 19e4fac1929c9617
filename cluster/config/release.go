// This file parses, shows and validates the settings of release publishers.

package config

import (
	"net/url"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Release configures the destinations to which promotions may publish. An API caller can
// choose a publisher by name, but never give a path or a URL.
type Release struct {
	Publishers []Publisher `ron:"publishers" doc:"Directory(name, path), S3(name, url) or Webhook(name, url, secret); the same on every daemon"`
}

// PublisherKind is Directory, S3 or Webhook.
type PublisherKind string

// The kinds of publisher.
const (
	DirectoryPublisher PublisherKind = "Directory"
	S3Publisher        PublisherKind = "S3"
	WebhookPublisher   PublisherKind = "Webhook"
)

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *PublisherKind) UnmarshalText(b []byte) error {
	return oneOf((*string)(k), string(b), string(DirectoryPublisher), string(S3Publisher), string(WebhookPublisher))
}

// Publisher is a named destination for releases. In RON its kind precedes the parenthesis, and in JSON it is the field "kind".
type Publisher struct {
	Kind      PublisherKind `ron:"kind" choices:"Directory,S3,Webhook"`
	Name      string        `ron:"name"`
	Path      string        `ron:"path"`       // the target directory; used only if Kind is Directory
	URL       string        `ron:"url"`        // for S3 and Webhook
	AccessKey SecretRef     `ron:"access_key"` // optional, for S3
	SecretKey SecretRef     `ron:"secret_key"` // for S3, together with access_key
	Secret    SecretRef     `ron:"secret"`     // only for Webhook
	StatusURL string        `ron:"status_url"` // optional, for Webhook
}

// UnmarshalRON decodes and validates one publisher. Validating here lets an error give the publisher's position in the file.
func (p *Publisher) UnmarshalRON(v ron.Value) error {
	type fields Publisher // This type lacks UnmarshalRON, which avoids recursion.
	if _, err := ron.Decode(v, (*fields)(p)); err != nil {
		return err
	}
	p.Path = userinput.Path(p.Path)
	if v.Name != "" && p.Kind.UnmarshalText([]byte(v.Name)) != nil || p.Kind == "" {
		return v.Errorf("the publisher must be Directory(…), S3(…) or Webhook(…)")
	}
	if problem := p.problem(); problem != "" {
		return v.Errorf("publisher %.64q: %s", p.Name, problem)
	}
	return nil
}

var publisherName = lazyregexp.New(`^[a-z0-9][a-z0-9._-]{0,63}$`)

// problem says what is wrong with the publisher; "" if nothing is.
func (p Publisher) problem() string {
	if !publisherName.MatchString(p.Name) {
		return "name must have 1 to 64 lower-case letters, digits, '.', '_' and '-'"
	}
	own := Publisher{Kind: p.Kind, Name: p.Name}
	switch p.Kind {
	case DirectoryPublisher:
		own.Path = p.Path
		if own != p {
			return "a Directory publisher accepts only the fields name and path"
		}
		if !filepath.IsAbs(p.Path) {
			return "path must be absolute"
		}
	case S3Publisher:
		own.URL, own.AccessKey, own.SecretKey = p.URL, p.AccessKey, p.SecretKey
		if own != p {
			return "an S3 publisher accepts only the fields name, url, access_key and secret_key"
		}
		if !bucketURL(p.URL) {
			return "url must be s3://bucket/prefix, with at most ?endpoint=host:port&region=name&insecure=true"
		}
		if p.AccessKey.IsZero() != p.SecretKey.IsZero() {
			return "give both access_key and secret_key, or neither"
		}
	case WebhookPublisher:
		own.URL, own.Secret, own.StatusURL = p.URL, p.Secret, p.StatusURL
		if own != p {
			return "a Webhook publisher accepts only the fields name, url, secret and status_url"
		}
		switch {
		case !webURL(p.URL):
			return "url must be http:// or https://, without credentials"
		case p.Secret.IsZero():
			return `secret is missing; write secret: File("path") or Env("NAME")`
		case p.StatusURL != "" && (!webURL(p.StatusURL) || !strings.Contains(p.StatusURL, "{id}")):
			return "status_url must be http:// or https:// and contain {id}"
		}
	}
	return ""
}

func bucketURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.User != nil {
		return false
	}
	for key, values := range u.Query() {
		if key != "endpoint" && key != "region" && (key != "insecure" || values[0] != "true" && values[0] != "false") {
			return false
		}
	}
	return true
}

func webURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && u.User == nil
}

// String returns the publisher in RON syntax. It holds references to secrets, never the secrets,
// and what may be a token in a webhook's URL is hidden.
func (p Publisher) String() string {
	if p.Kind == WebhookPublisher {
		p.URL, p.StatusURL = hideTokens(p.URL), hideTokens(p.StatusURL)
	}
	fields := []string{"name: " + quote(p.Name)}
	for _, f := range []struct{ name, value string }{
		{"path", quote(p.Path)}, {"url", quote(p.URL)}, {"status_url", quote(p.StatusURL)},
		{"access_key", p.AccessKey.String()}, {"secret_key", p.SecretKey.String()}, {"secret", p.Secret.String()},
	} {
		if f.value != `""` && f.value != "None" {
			fields = append(fields, f.name+": "+f.value)
		}
	}
	return string(p.Kind) + "(" + strings.Join(fields, ", ") + ")"
}

var (
	urlStart = regexp.MustCompile(`^[^/]*//[^/?#]*`)
	urlPart  = regexp.MustCompile(`[?&][\w-]+=[^&]*|[^/?&]+`) // a parameter, or a segment of the path
)

// hideTokens masks a URL's query values, and any path segment longer than a short word such as "api"
// or "hook". Webhook URLs carry tokens in both places, and there is no other way to recognise a token.
func hideTokens(text string) string {
	start := urlStart.FindString(text)
	return start + urlPart.ReplaceAllStringFunc(text[len(start):], func(part string) string {
		name, value := "", part
		if part[0] == '?' || part[0] == '&' {
			name, value, _ = strings.Cut(part, "=")
			name += "="
		}
		switch {
		case value == "{id}", name == "" && len(value) <= 4:
			return part
		case strings.Contains(value, "{id}"):
			return name + hidden + "{id}"
		}
		return name + hidden
	})
}

func (c *checker) publishers() {
	seen := map[string]bool{}
	for i, p := range c.l.Release.Publishers {
		if seen[p.Name] {
			c.invalid(c.item("release.publishers", i), "rename one of them; channels refer to a publisher by its name", "two publishers are named %q", p.Name)
		}
		seen[p.Name] = true
	}
}
