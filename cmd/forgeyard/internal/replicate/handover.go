// This file makes the switch, and gives the applications their new URLs.

package replicate

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	secrets "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// handover points the environments at the new database.
type handover struct {
	*newDatabase
	sites *sites
}

// makeSwitch is the one step that cannot be taken back.
func (h *handover) makeSwitch(ctx context.Context) error {
	e, err := h.fleet.Read(ctx, h.Environment)
	if err != nil {
		return err
	}
	change := h.plan.change(e)
	_, err = envops.Ask(ctx, func(ctx context.Context) (model.Environment, error) {
		return h.API.ChangeEnvironment(ctx, change)
	})
	return err
}

func (h *handover) storeURLs(ctx context.Context) error {
	if err := h.storeURLsOf(ctx, slices.Sorted(maps.Keys(h.record.URLs))); err != nil {
		return err
	}
	return h.note(ctx, func(r *record) { r.InUse = true })
}

func (h *handover) storeURLsOf(ctx context.Context, names []string) error {
	for _, name := range names {
		request := secrets.SetRequest{Scope: secrets.Scope{Environment: name}, Values: map[string]string{}}
		for secret, address := range h.record.URLs[name] {
			if name != h.Environment {
				address = withOptions(address, h.appOptions())
			}
			request.Values[secret] = withPassword(address, h.password)
		}
		if _, err := envops.Ask(ctx, func(ctx context.Context) (secrets.Change, error) {
			return h.API.SetSecrets(ctx, request)
		}); err != nil {
			return fmt.Errorf("%s has not got its URL: %s", name, envops.Explain(err))
		}
	}
	return nil
}

// correctURLs gives new options to applications that serve. It keeps the password, so that the site stays open.
func (h *handover) correctURLs(ctx context.Context) error {
	own, err := h.Exec(ctx, h.Environment, "", "sh", "-c", `printf %s "$`+urlSecret+`"`)
	if err != nil {
		return fmt.Errorf("its URL cannot be read: %s", envops.Explain(err))
	}
	// The error is ignored, because it would quote the password, and the check below covers it.
	if u, _ := url.Parse(strings.TrimSpace(own)); u != nil {
		h.password, _ = u.User.Password()
		if withPassword(h.record.URLs[h.Environment][urlSecret], h.password) != strings.TrimSpace(own) {
			h.password = ""
		}
	}
	names := slices.Sorted(maps.Keys(h.plan.Secrets))
	if h.password == "" {
		return errUnfinished.Because("its URL has changed since, so the applications keep theirs").
			Hinted("store each URL with its options yourself: forgeyard secret set %s --env %s --restart",
				h.plan.Secrets[names[0]][0], names[0])
	}
	if err := h.storeURLsOf(ctx, names); err != nil {
		return err
	}
	environments, err := h.readAll(ctx, names)
	if err != nil {
		return err
	}
	var started []string
	for _, e := range environments {
		if envops.IsStarted(e) {
			started = append(started, e.Name)
		}
	}
	return h.sites.startWithNewURL(ctx, started)
}
