// This file contains the routes of notifications.

package notify

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// testTimeout limits the sending of a test notification, so that the API responds within a client's usual timeout of 10 seconds.
const testTimeout = 6 * time.Second

var errNoReceiver = &access.Fault{Status: http.StatusNotFound, Code: "FY-NOTIFY-001", Message: "this daemon has no such receiver",
	Hint: `name receivers in every daemon's configuration: notify: (receivers: [Slack(name: "team", url: "https://…")])`}

// Routes returns the API routes for listing and testing notifications.
func (n Notifier) Routes() []access.Route {
	list := access.JSONOf[model.NotificationList]()
	return []access.Route{{
		Method: http.MethodGet, Pattern: "/v1/notifications", Permission: access.ClusterManage, Handler: access.JSON(n.list),
		Doc: &access.Doc{Summary: "The newest 50 notifications, with their deliveries", Response: list},
	}, {
		Method: http.MethodPost, Pattern: "/v1/notifications/test", Permission: access.ClusterManage, Audit: "notify.test", Handler: access.JSON(n.test),
		Doc: &access.Doc{Summary: "Send a test message once, from this daemon", Request: access.JSONOf[model.NotificationTest](), Response: list},
	}}
}

func (n Notifier) emptyList() model.NotificationList {
	l := model.NotificationList{Meta: model.Meta{APIVersion: "forgeyard.dev/v1", Kind: "NotificationList"}, Receivers: []string{}}
	for _, r := range n.Receivers {
		l.Receivers = append(l.Receivers, r.Name)
	}
	return l
}

func (n Notifier) list(_ http.ResponseWriter, r *http.Request) (int, model.NotificationList, error) {
	l := n.emptyList()
	err := n.Store.Batch(r.Context(), func(b *pgx.Batch) {
		query.Column(b, &l.Notifications, `SELECT `+messageSQL+` || jsonb_build_object('deliveries',
			(SELECT jsonb_agg(d ORDER BY d.receiver) FROM forge.notification_deliveries d WHERE d.notification = n.ordinal))
			FROM forge.notifications n ORDER BY ordinal DESC LIMIT 50`)
	})
	return http.StatusOK, l, err
}

func (n Notifier) test(w http.ResponseWriter, r *http.Request) (int, model.NotificationList, error) {
	var in model.NotificationTest
	l := n.emptyList()
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, l, err
	}
	chosen := slices.DeleteFunc(slices.Clone(n.Receivers), func(r Receiver) bool { return in.Receiver != "" && r.Name != in.Receiver })
	if len(l.Receivers) == 0 {
		return 0, l, errNoReceiver.Because("this daemon has no receiver in notify.receivers")
	} else if len(chosen) == 0 {
		return 0, l, errNoReceiver.Because("this daemon has no notification receiver named %.64q; its receivers are: %s",
			in.Receiver, strings.Join(l.Receivers, ", "))
	}
	access.Describe(r.Context(), "receiver/"+cmp.Or(in.Receiver, "*"), "")
	message := model.Notification{
		ID: rand.Text(), At: time.Now(), Kind: model.TestNews, Cause: "a test by " + access.CallerOf(r.Context()).String(), Link: "/console/",
	}
	ctx, cancel := context.WithTimeout(r.Context(), testTimeout)
	defer cancel()
	results := make([]model.NotificationDelivery, len(chosen))
	var sending tasks.Children
	for i, receiver := range chosen {
		sending.Go(func() {
			results[i] = model.NotificationDelivery{Receiver: receiver.Name, State: model.Published, Attempts: 1}
			if err := receiver.send(ctx, message, n.PublicURL); err != nil {
				results[i].State, results[i].Detail = model.Failed, store.Text(err.Error(), maxDetail)
			}
		})
	}
	sending.Wait()
	n.noteTested(r.Context(), results)
	message.Deliveries = results
	l.Notifications = []model.Notification{message}
	return http.StatusOK, l, nil
}
