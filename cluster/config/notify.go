// This file parses, shows and validates the settings of notification receivers.

package config

import (
	"path"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
)

// Notify configures who is notified when a branch breaks, a rollout is rolled back or an approval is needed.
type Notify struct {
	Receivers []Receiver `ron:"receivers" doc:"Slack(name, url) or Webhook(name, url, secret), with optional repositories, projects and fleet; the same on every daemon"`
	Heartbeat SecretRef  `ron:"heartbeat" doc:"URL that the fleet calls each minute while it has a quorum and can write: File(\"…\") or Env(\"…\")"`
}

// ReceiverKind is Slack or Webhook.
type ReceiverKind string

// The kinds of receiver.
const (
	SlackReceiver   ReceiverKind = "Slack" // also Mattermost and Discord
	WebhookReceiver ReceiverKind = "Webhook"
)

// UnmarshalText implements encoding.TextUnmarshaler.
func (k *ReceiverKind) UnmarshalText(b []byte) error {
	return oneOf((*string)(k), string(b), string(SlackReceiver), string(WebhookReceiver))
}

// Receiver is a destination for notifications. In RON its kind is written as a name before the
// parenthesis, as in Slack(...). In JSON it is the field "kind".
type Receiver struct {
	Kind    ReceiverKind `ron:"kind" choices:"Slack,Webhook"`
	Name    string       `ron:"name"`
	URL     string       `ron:"url"`
	URLFrom SecretRef    `ron:"url_from"` // an alternative to URL that keeps it secret, because a chat webhook's URL is a credential
	Secret  SecretRef    `ron:"secret"`   // only for Webhook
	// These fields filter notifications. A receiver without filters gets all of them. Otherwise it gets those that match at least one filter.
	Repositories []string `ron:"repositories"`
	Projects     []string `ron:"projects"`
	Fleet        bool     `ron:"fleet"` // a filter that matches alerts about the fleet's own health
}

// WantsFleet reports whether the receiver gets alerts about the fleet's own health.
func (r Receiver) WantsFleet() bool { return r.Fleet || len(r.Repositories)+len(r.Projects) == 0 }

// UnmarshalRON decodes and validates one notification receiver. Validating here lets an error include the receiver's position in the file.
func (r *Receiver) UnmarshalRON(v ron.Value) error {
	type fields Receiver // This type lacks UnmarshalRON, which avoids recursion.
	if _, err := ron.Decode(v, (*fields)(r)); err != nil {
		return err
	}
	if v.Name != "" && r.Kind.UnmarshalText([]byte(v.Name)) != nil || r.Kind == "" {
		return v.Errorf("the receiver must be Slack(…) or Webhook(…); use Slack(…) for Mattermost and Discord too")
	}
	if problem := r.problem(); problem != "" {
		return v.Errorf("receiver %.64q: %s", r.Name, problem)
	}
	return nil
}

func (r Receiver) problem() string {
	switch {
	case !publisherName.MatchString(r.Name):
		return "name must have 1 to 64 lower-case letters, digits, '.', '_' and '-'"
	case (r.URL == "") == r.URLFrom.IsZero():
		return `give either url, or url_from: File("path") or Env("NAME")`
	case r.URL != "" && !webURL(r.URL):
		return "url must be http:// or https://, without credentials"
	case r.Kind == WebhookReceiver && r.Secret.IsZero():
		return `secret is missing; write secret: File("path") or Env("NAME")`
	case r.Kind == SlackReceiver && !r.Secret.IsZero():
		return "a Slack receiver has no secret other than its URL; to keep the URL in a file, use url_from"
	}
	for _, patterns := range [][]string{r.Repositories, r.Projects} {
		for _, pattern := range patterns {
			if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
				return quote(pattern) + " is neither a name nor a pattern such as \"acme/*\""
			}
		}
	}
	return ""
}

// String formats the notification receiver in RON syntax. It masks the parts of the URL that may contain a token.
func (r Receiver) String() string {
	list := func(all []string) string {
		quoted := make([]string, len(all))
		for i, s := range all {
			quoted[i] = quote(s)
		}
		return "[" + strings.Join(quoted, ", ") + "]"
	}
	fields := []string{"name: " + quote(r.Name)}
	for _, f := range []struct{ name, value string }{
		{"url", quote(hideTokens(r.URL))}, {"url_from", r.URLFrom.String()}, {"secret", r.Secret.String()},
		{"repositories", list(r.Repositories)}, {"projects", list(r.Projects)},
	} {
		if f.value != `""` && f.value != "None" && f.value != "[]" {
			fields = append(fields, f.name+": "+f.value)
		}
	}
	if r.Fleet {
		fields = append(fields, "fleet: true")
	}
	return string(r.Kind) + "(" + strings.Join(fields, ", ") + ")"
}

func (c *checker) receivers() {
	seen := map[string]bool{}
	for i, r := range c.l.Notify.Receivers {
		if seen[r.Name] {
			c.invalid(c.item("notify.receivers", i), "rename one of them; deliveries are recorded under a receiver's name",
				"two receivers are named %q", r.Name)
		}
		seen[r.Name] = true
	}
}
