// This file calls the routes of releases, channels and promotions.

package client

import (
	"context"
	"io"
	"net/http"
	"net/url"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// UploadReleaseFile stores a file with this digest for CreateRelease.
func (c *Client) UploadReleaseFile(ctx context.Context, digest artifact.Digest, file Content) (release.Upload, error) {
	header := http.Header{"Content-Type": {octetStream}, "Expect": {"100-continue"}}
	return upload[release.Upload](ctx, c, v1("release-files")+"?digest="+digest.String(), header, file)
}

// UploadLayer stores one blob of a container image for CreateRelease. It is like UploadReleaseFile,
// but marks the blob as a layer, so that CreateRelease can verify the image sooner.
func (c *Client) UploadLayer(ctx context.Context, digest artifact.Digest, blob Content) (release.Upload, error) {
	header := http.Header{"Content-Type": {octetStream}, "Expect": {"100-continue"}}
	return upload[release.Upload](ctx, c, v1("release-files")+"?layer=true&digest="+digest.String(), header, blob)
}

// StreamReleaseFile uploads a file of a release whose size and digest are not known yet. It tries only the endpoint that answered last.
func (c *Client) StreamReleaseFile(ctx context.Context, file io.ReadCloser) (stored release.Upload, err error) {
	err = (&Client{endpoints: c.from()[:1]}).Upload(ctx, Upload{
		Path: v1("release-files") + "?layer=true", Header: http.Header{"Content-Type": {octetStream}}, Size: -1,
		Open: func() (io.ReadCloser, error) { return file, nil },
	}, &stored)
	return stored, err
}

// PlanShipment returns what a client needs to know before it ships to an environment. channel and commit may be "".
func (c *Client) PlanShipment(ctx context.Context, environment, channel, commit string) (release.ShipmentPlan, error) {
	return get[release.ShipmentPlan](ctx, c, below("shipments", environment), query("channel", channel, "commit", commit))
}

// DownloadCLI downloads the forgeyard binary from the daemon that answered last, and writes it to w.
// It fails unless that daemon has the given architecture.
func (c *Client) DownloadCLI(ctx context.Context, architecture string, w io.Writer) error {
	_, err := Stream{
		Quiet:   uploadPause,
		Request: func() (string, url.Values, http.Header) { return v1("cli"), query("arch", architecture), nil },
		Read:    func(_ *http.Response, body io.Reader) error { _, err := io.Copy(w, body); return err },
	}.once(ctx, c.from()[0])
	return err
}

// CreateRelease creates a release.
func (c *Client) CreateRelease(ctx context.Context, in release.CreateRequest) (release.Release, error) {
	return postOnce[release.Release](ctx, c, v1("releases"), in)
}

// Releases lists the releases of a project, or of all for "".
func (c *Client) Releases(ctx context.Context, project string, p Page) (release.ReleaseList, error) {
	return get[release.ReleaseList](ctx, c, v1("releases"), p.query("project", project))
}

// Release returns a release with its files.
func (c *Client) Release(ctx context.Context, project, version string) (release.Release, error) {
	return get[release.Release](ctx, c, v1("releases", project, version), nil)
}

// DeleteRelease deletes a release that no channel needs.
func (c *Client) DeleteRelease(ctx context.Context, project, version string, in release.DeleteRequest) (release.Deletion, error) {
	return postOnce[release.Deletion](ctx, c, v1("releases", project, version, "delete"), in)
}

// PruneReleases deletes old releases that no channel needs.
func (c *Client) PruneReleases(ctx context.Context, in release.PruneRequest) (release.Deletion, error) {
	return postOnce[release.Deletion](ctx, c, v1("releases", "prune"), in)
}

// PruneReleasesAfter is like PruneReleases, but deletes only one batch of releases. For "after", pass
// "" at first, and then the previous response's Next.
func (c *Client) PruneReleasesAfter(ctx context.Context, in release.PruneRequest, after string) (release.Deletion, error) {
	return postOnce[release.Deletion](ctx, c, v1("releases", "prune")+"?after="+url.QueryEscape(after), in)
}

// Channels lists the publishers and a project's channels. If the project is "", it lists the channels of all projects.
func (c *Client) Channels(ctx context.Context, project string) (release.ChannelList, error) {
	return get[release.ChannelList](ctx, c, v1("channels"), query("project", project))
}

// Channel returns a channel with its history.
func (c *Client) Channel(ctx context.Context, project, channel string, p Page) (release.History, error) {
	return get[release.History](ctx, c, v1("channels", project, channel), p.query())
}

// SetChannel creates or changes a channel.
func (c *Client) SetChannel(ctx context.Context, project, channel string, in release.ChannelRequest) (release.Channel, error) {
	return post[release.Channel](ctx, c, v1("channels", project, channel), "", in)
}

// Promote promotes a release to a channel.
func (c *Client) Promote(ctx context.Context, key, project, channel string, in release.PromoteRequest) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("channels", project, channel, "promote"), key, in)
}

// RollBackChannel promotes the channel's previous release.
func (c *Client) RollBackChannel(ctx context.Context, key, project, channel string) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("channels", project, channel, "rollback"), key, noFields{})
}

// RollBackChannelFrom is like RollBackChannel, but is refused unless the channel has the given version.
func (c *Client) RollBackChannelFrom(
	ctx context.Context, key, project, channel, version string,
) (release.Promotion, error) {
	path := v1("channels", project, channel, "rollback") + "?" + url.Values{"expect": {version}}.Encode()
	return post[release.Promotion](ctx, c, path, key, noFields{})
}

// Promotion returns a promotion.
func (c *Client) Promotion(ctx context.Context, id string) (release.Promotion, error) {
	return get[release.Promotion](ctx, c, v1("promotions", id), nil)
}

// ApprovePromotion approves somebody else's promotion.
func (c *Client) ApprovePromotion(ctx context.Context, id string) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("promotions", id, "approve"), "", noFields{})
}

// RejectPromotion cancels a promotion that waits for approval.
func (c *Client) RejectPromotion(ctx context.Context, id string, in release.RejectRequest) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("promotions", id, "reject"), "", in)
}

// CancelPromotion cancels a promotion that has not begun.
func (c *Client) CancelPromotion(ctx context.Context, id string) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("promotions", id, "cancel"), "", noFields{})
}

// AbandonPromotion marks a stuck promotion as failed.
func (c *Client) AbandonPromotion(ctx context.Context, id string) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("promotions", id, "abandon"), "", noFields{})
}

// RetryPromotion repeats a failed promotion.
func (c *Client) RetryPromotion(ctx context.Context, key, id string) (release.Promotion, error) {
	return post[release.Promotion](ctx, c, v1("promotions", id, "retry"), key, noFields{})
}
