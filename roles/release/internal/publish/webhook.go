// The webhook publisher: a POST that is signed as Standard Webhooks describes.

package publish

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// maxAnswer is how many bytes of a receiver's answer are reported.
const maxAnswer = 200

type webhook struct {
	url    string
	key    []byte
	client *http.Client
}

// inspectedWebhook can ask its receiver whether a notification has arrived.
type inspectedWebhook struct {
	webhook
	statusURL string
}

// NewWebhook returns the notifier of a URL. A secret that starts with whsec_ is base64; any other is used as it is.
// With a status URL the result is a model.Inspector; "{id}" in that URL stands for the webhook-id.
func NewWebhook(target, statusURL, secret string, transport http.RoundTripper) (model.Notifier, error) {
	key := []byte(secret)
	if encoded, ok := strings.CutPrefix(secret, "whsec_"); ok {
		var err error
		if key, err = base64.StdEncoding.DecodeString(encoded); err != nil {
			return nil, errors.New("the secret starts with whsec_ but is not base64")
		}
	}
	if len(key) == 0 {
		return nil, errors.New("the secret is empty")
	}
	w := webhook{url: target, key: key, client: &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // only the configuration names URLs
	}}
	if statusURL != "" {
		return inspectedWebhook{w, statusURL}, nil
	}
	return w, nil
}

// Notify implements model.Notifier.
func (w webhook) Notify(ctx context.Context, key string, p model.Pointer) error {
	body, err := json.Marshal(struct {
		Type      string        `json:"type"`
		Timestamp time.Time     `json:"timestamp"`
		Data      model.Pointer `json:"data"`
	}{"promotion.published", time.Now().UTC(), p})
	if err != nil {
		return err
	}
	status, answer, err := w.send(ctx, http.MethodPost, w.url, key, body)
	switch {
	case err != nil || status/100 == 2:
		return err
	case permanent(status):
		return model.Refusef("the receiver answered %s", answer)
	}
	return fmt.Errorf("the receiver answered %s", answer)
}

// Received implements model.Inspector.
func (w inspectedWebhook) Received(ctx context.Context, key string) (bool, error) {
	status, answer, err := w.send(ctx, http.MethodGet, strings.ReplaceAll(w.statusURL, "{id}", key), key, nil)
	if err != nil || status/100 == 2 || status == http.StatusNotFound {
		return status/100 == 2, err
	}
	return false, fmt.Errorf("the status URL answered %s", answer)
}

// send makes one signed request. answer is the status and the start of the body.
func (w webhook) send(ctx context.Context, method, target, id string, body []byte) (status int, answer string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(body))
	if err != nil {
		return 0, "", model.Refusef("the webhook's URL is malformed")
	}
	now := strconv.FormatInt(time.Now().Unix(), 10)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Webhook-Id", id)
	req.Header.Set("Webhook-Timestamp", now)
	req.Header.Set("Webhook-Signature", sign(w.key, id, now, body))
	resp, err := w.client.Do(req)
	if failed := (*url.Error)(nil); errors.As(err, &failed) {
		err = failed.Err // the URL may hold a secret, and API callers read this error
	}
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)) // the status decides
	return resp.StatusCode, strings.TrimSuffix(resp.Status+": "+strings.Join(strings.Fields(string(text)), " "), ": "), nil
}

func sign(key []byte, id, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// permanent reports whether an HTTP status says that the same request will never succeed.
func permanent(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusTooEarly, http.StatusTooManyRequests:
		return false
	}
	return status >= 300 && status < 500 || status == http.StatusNotImplemented
}
