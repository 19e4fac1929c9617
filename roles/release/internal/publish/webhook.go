// This file implements the webhook publisher: a POST that is signed as Standard Webhooks describes.

package publish

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/retryafter"
	"github.com/forgeyard/forgeyard/roles/release/internal/signature"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	maxAnswer     = 200 // the number of bytes of a receiver's response that are reported
	shortestToken = 5   // parts of a URL that are shorter than this are not treated as secrets
	overloadPause = 5 * time.Second
	maxPause      = 24 * time.Hour // the longest Retry-After that is honoured
)

// These constants control retries. The Standard Webhooks specification asks for exponential backoff over several days.
const (
	CallTimeout  = 15 * time.Second
	GiveUpAfter  = 75 * time.Hour // how long after the event its delivery is given up
	firstBackoff = 250 * time.Millisecond
	maxBackoff   = time.Hour
)

// PauseAfter returns the delay before a failed delivery is retried. It is an exponential backoff, or the pause of a Throttled error if that is
// longer. Jitter keeps senders from retrying together.
func PauseAfter(failures int, failure error) time.Duration {
	var throttled Throttled
	errors.As(failure, &throttled)
	pause := backoff.Delay(failures, firstBackoff, maxBackoff)
	return max(pause, throttled.Pause) + rand.N(pause/4)
}

// Sender posts JSON to one URL.
type Sender struct {
	url    string
	keys   *signature.Keys // if nil, requests are not signed
	client *http.Client
}

// NewSender returns a sender for the URL. If the secret is empty, requests are not signed.
func NewSender(target, secret string, transport http.RoundTripper) (Sender, error) {
	s := Sender{url: target, client: &http.Client{
		Transport: transport,
		// Do not follow redirects, because only configured URLs may be called.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if secret == "" {
		return s, nil
	}
	keys, err := signature.Parse(secret)
	s.keys = &keys
	return s, err
}

type webhook struct{ Sender }

// inspectedWebhook is a webhook with a status URL, which can be queried to find out whether a notification has arrived.
type inspectedWebhook struct {
	webhook
	statusURL string
}

// ErrGone is returned if the receiver has answered 410 Gone, which means that it wants no more notifications.
var ErrGone = model.Refusef("the webhook is disabled because its receiver answered 410 Gone; release retry enables it")

// Throttled is the error of a delivery whose receiver has asked for a pause before the next attempt.
type Throttled struct {
	error
	Pause time.Duration
}

// NewWebhook returns a notifier that posts to a URL. See signature.Parse for the format of the secret. If statusURL
// is set, the result also implements model.Inspector, and "{id}" in statusURL is replaced by the webhook-id.
func NewWebhook(target, statusURL, secret string, transport http.RoundTripper) (model.Notifier, error) {
	if _, err := signature.Parse(secret); err != nil { // Unlike NewSender, this rejects an empty secret.
		return nil, err
	}
	sender, err := NewSender(target, secret, transport)
	if err != nil {
		return nil, err
	}
	w := webhook{sender}
	if statusURL != "" {
		return inspectedWebhook{w, statusURL}, nil
	}
	return w, nil
}

// Notify implements model.Notifier.
func (w webhook) Notify(ctx context.Context, key string, p model.Pointer) error {
	return w.NotifyAt(ctx, key, p, time.Now())
}

// NotifyAt is like Notify, but takes the time of the event, which stays the same in every retry.
func (w webhook) NotifyAt(ctx context.Context, key string, p model.Pointer, published time.Time) error {
	body, err := json.Marshal(struct {
		Type      string        `json:"type"`
		Timestamp time.Time     `json:"timestamp"`
		Data      model.Pointer `json:"data"`
	}{"promotion.published", published.UTC(), p})
	if err != nil {
		return err
	}
	return w.Post(ctx, key, body)
}

// Post makes one delivery attempt. The idempotency key must be the same for every retry.
func (w Sender) Post(ctx context.Context, key string, body []byte) error {
	a, err := w.send(ctx, http.MethodPost, w.url, webhookID(key), body)
	switch {
	case err != nil || a.status/100 == 2:
		return err
	case a.status == http.StatusGone:
		return ErrGone
	}
	return a.failure("the receiver")
}

// Get calls the URL once, without a body. It returns the status and the start of the answer.
func (w Sender) Get(ctx context.Context) (string, error) {
	a, err := w.send(ctx, http.MethodGet, w.url, "", nil)
	if err != nil || a.status/100 == 2 {
		return a.text, err
	}
	return "", a.failure("the server")
}

// Received implements model.Inspector.
func (w inspectedWebhook) Received(ctx context.Context, key string) (bool, error) {
	id := webhookID(key)
	a, err := w.send(ctx, http.MethodGet, strings.ReplaceAll(w.statusURL, "{id}", id), id, nil)
	if err != nil || a.status/100 == 2 || a.status == http.StatusNotFound {
		return a.status/100 == 2, err
	}
	return false, a.failure("the status URL")
}

// webhookID returns the value of the header webhook-id. It replaces the dots in a
// publisher's name, because dots separate the parts of the signed text.
func webhookID(key string) string { return strings.ReplaceAll(key, ".", "~") }

type answer struct {
	status int
	text   string // the status and the start of the body
	pause  time.Duration
}

func (a answer) failure(who string) error {
	return Throttled{fmt.Errorf("%s answered %s", who, a.text), a.pause}
}

// send makes one signed request.
func (w Sender) send(ctx context.Context, method, target, id string, body []byte) (answer, error) {
	req, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(body))
	if err != nil {
		return answer{}, model.Refusef("the webhook's URL is malformed")
	}
	now := strconv.FormatInt(time.Now().Unix(), 10)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Webhook-Id", id)
	req.Header.Set("Webhook-Timestamp", now)
	if w.keys != nil {
		req.Header.Set("Webhook-Signature", w.keys.Sign(id, now, body))
	}
	resp, err := w.client.Do(req)
	if failed := (*url.Error)(nil); errors.As(err, &failed) {
		err = failed.Err // Leave out the URL, because it may contain a secret and API callers can read this error.
	}
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close()
	start, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)) // A read error is ignored, because only the HTTP status determines the result.
	text := strings.Join(strings.Fields(string(start)), " ")
	// The webhook's URL may contain secret tokens, so redact them from the response body. Error pages
	// often quote the path, and redirects quote the whole URL.
	for _, part := range strings.FieldsFunc(req.URL.RequestURI(), func(r rune) bool { return strings.ContainsRune("/?&=", r) }) {
		if len(part) >= shortestToken {
			text = strings.ReplaceAll(text, part, "REDACTED")
		}
	}
	return answer{resp.StatusCode, strings.TrimSuffix(resp.Status+": "+text, ": "), pauseOf(resp)}, nil
}

// pauseOf returns the delay that the response requests before the next attempt.
func pauseOf(resp *http.Response) time.Duration {
	if pause, found := retryafter.Pause(resp.Header, time.Now()); found {
		return min(pause, maxPause)
	}
	switch resp.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusGatewayTimeout:
		return overloadPause
	}
	return 0
}
