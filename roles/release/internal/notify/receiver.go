// This file implements a configured receiver of notifications: its filters, and a single delivery attempt.

package notify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/release/internal/publish"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// Receiver is a chat or a signed webhook.
type Receiver struct {
	config.Receiver
	sender publish.Sender
}

// Open reads a receiver's secrets.
func Open(cfg config.Receiver, transport http.RoundTripper) (Receiver, error) {
	target, secret := cfg.URL, ""
	for value, ref := range map[*string]config.SecretRef{&target: cfg.URLFrom, &secret: cfg.Secret} {
		if ref.IsZero() {
			continue
		}
		var err error
		if *value, err = readSecret(ref); err != nil {
			return Receiver{}, err
		}
	}
	u, ok := parseWebURL(target)
	if !ok {
		return Receiver{}, errors.New("url_from must hold one http:// or https:// URL")
	}
	if cfg.Kind == config.SlackReceiver && isPlainDiscord(u) {
		u = u.JoinPath("slack")
	}
	sender, err := publish.NewSender(u.String(), secret, transport)
	return Receiver{cfg, sender}, err
}

func readSecret(ref config.SecretRef) (string, error) {
	text, err := ref.Read()
	value := strings.TrimSpace(string(userinput.Text(text)))
	if err == nil && value == "" {
		err = fmt.Errorf("%s is empty", ref)
	}
	return value, err
}

// parseWebURL parses an HTTP or HTTPS URL. It does not return the parser's error, because that would quote the URL, which is a secret.
func parseWebURL(text string) (_ *url.URL, ok bool) {
	u, err := url.Parse(text)
	return u, err == nil && u.Host != "" && slices.Contains([]string{"http", "https"}, u.Scheme)
}

// isPlainDiscord reports whether u is a Discord webhook URL without the suffix /slack. Discord accepts
// messages in Slack's format only with that suffix.
func isPlainDiscord(u *url.URL) bool {
	return (u.Host == "discord.com" || u.Host == "discordapp.com") && path.Base(u.Path) != "slack"
}

func (r Receiver) isChat() bool { return r.Kind == config.SlackReceiver }

func (r Receiver) wants(n model.Notification) bool {
	matches := func(patterns []string, name string) bool {
		return name != "" && slices.ContainsFunc(patterns, func(pattern string) bool {
			ok, _ := path.Match(pattern, name) // The error is ignored, because the pattern was validated when the configuration was loaded.
			return ok || pattern == "*"
		})
	}
	// Report failed deliveries to every receiver, because the failing receiver may be the only one that subscribes to fleet notifications.
	if n.Code == CodeUndelivered {
		return true
	}
	if strings.HasPrefix(string(n.Kind), "fleet.") {
		return r.WantsFleet()
	}
	// Send notifications about a whole host or its disk to the receivers of fleet notifications too. They replace the
	// fleet-level warnings about a daemon or an artifact store on that machine.
	if n.Host+n.Disk != "" {
		return r.WantsFleet() || slices.ContainsFunc(n.Environments, func(name string) bool { return matches(r.Projects, path.Dir(name)) })
	}
	unfiltered := len(r.Repositories)+len(r.Projects) == 0 && !r.Fleet
	return unfiltered || matches(r.Repositories, n.Repository) || matches(r.Projects, n.Project)
}

func (r Receiver) send(ctx context.Context, n model.Notification, publicURL string) error {
	n.Link = publicURL + n.Link
	if publicURL == "" {
		n.Link = ""
	}
	body, err := json.Marshal(struct {
		Type      model.News         `json:"type"`
		Timestamp time.Time          `json:"timestamp"`
		Data      model.Notification `json:"data"`
	}{n.Kind, n.At.UTC(), n})
	if r.isChat() {
		body, err = json.Marshal(struct {
			Text        string `json:"text"`
			UnfurlLinks bool   `json:"unfurl_links"`
		}{Text: chatText(n)})
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, publish.CallTimeout)
	defer cancel()
	if err = r.sender.Post(ctx, n.ID, body); errors.Is(err, publish.ErrGone) {
		return model.Refusef("the receiver answered 410 Gone")
	}
	return err
}
