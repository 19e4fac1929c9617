// This file calls the routes of notifications.

package client

import (
	"context"

	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// Notifications lists the newest notifications, with their deliveries.
func (c *Client) Notifications(ctx context.Context) (release.NotificationList, error) {
	return get[release.NotificationList](ctx, c, v1("notifications"), nil)
}

// TestNotification sends a test message from one daemon. The answer says whether each receiver has taken it.
func (c *Client) TestNotification(ctx context.Context, in release.NotificationTest) (release.NotificationList, error) {
	return postOnce[release.NotificationList](ctx, c, v1("notifications", "test"), in)
}
