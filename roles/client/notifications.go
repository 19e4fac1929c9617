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

// TestNotification makes one daemon send a test notification. The response says whether each receiver accepted it.
func (c *Client) TestNotification(ctx context.Context, in release.NotificationTest) (release.NotificationList, error) {
	return postOnce[release.NotificationList](ctx, c, v1("notifications", "test"), in)
}
