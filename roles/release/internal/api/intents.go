// This file handles requests to promote, retry and roll back, each of which stores one promotion for the coordinator to carry out.

package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/internal/shipment"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// intent is a request for a promotion.
type intent struct {
	action    model.Action
	channel   channelName
	request   string // the caller's request, used to recognise a retry
	overwrite string
	// choose returns the version to promote, given the channel as it is now.
	choose func(model.Channel) (string, error)
}

func (a api) promote(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.PromoteRequest
	n, err := channelOf(r)
	if err != nil {
		return 0, nil, err
	}
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, nil, err
	}
	if err := model.CheckVersion(in.Version); err != nil {
		return 0, nil, err
	}
	if service.IsPreviewVersion(in.Version) {
		return 0, nil, service.ErrPreview.Because("the version %s is only for previews", in.Version).
			Hinted("release its commit once more, under another version")
	}
	if _, err := ulid.ParseStrict(in.Overwrite); err != nil && in.Overwrite != "" {
		return 0, nil, access.ErrBadRequest.Because("the field `overwrite` must be a promotion id: give the one in the publisher's channel pointer")
	}
	request := in.Version + " " + in.Overwrite
	if in.Expect != nil {
		request += " expect " + *in.Expect
	}
	return a.request(r, intent{action: model.Promote, channel: n, request: request, overwrite: in.Overwrite, choose: func(c model.Channel) (string, error) {
		if in.Expect != nil && *in.Expect != c.Version {
			return "", moved(c, *in.Expect)
		}
		return in.Version, a.checkShipment(r.Context(), in, c)
	}})
}

// checkShipment checks the conditions of a promotion. They still hold when it is stored, because that fails if another promotion has begun since c was read.
func (a api) checkShipment(ctx context.Context, in model.PromoteRequest, c model.Channel) error {
	switch {
	case in.Shipment == nil:
		return nil
	case !strings.HasPrefix(in.Shipment.Environment, c.Project+"/"):
		return access.ErrBadRequest.Because("shipment.environment must be an environment of the project %s", c.Project)
	case !access.CallerOf(ctx).MayOn(access.ReleaseRead, access.Project(c.Project)):
		return access.ErrDenied.Because("the field `shipment` needs the permission %s for %s", access.ReleaseRead, c.Project)
	}
	return shipment.Check(ctx, a.DB, *in.Shipment, c.Name, in.Version)
}

// retry repeats a promotion that did not reach all its publishers, unless the channel has moved on since.
func (a api) retry(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	p, err := a.promotionOf(r)
	if err != nil {
		return 0, nil, err
	}
	return a.request(r, intent{action: model.Retry, channel: channelName{p.Project, p.Channel}, request: p.ID, choose: func(c model.Channel) (string, error) {
		expected := p.Previous
		switch {
		case p.State == model.Published && slices.ContainsFunc(p.Publications, func(x model.Publication) bool { return !x.Open && x.State != model.Published }):
			// The promotion was published, and only a webhook delivery failed. So the channel should already point to this version.
			expected = p.Version
		case p.State != model.Failed:
			return "", model.ErrState.Because("promotion %s is %s; only a failed one can be retried", p.ID, p.State).
				Hinted("see: forgeyard release show %s", p.ID)
		}
		if c.Version != expected {
			return "", moved(c, expected)
		}
		return p.Version, nil
	}})
}

func (a api) rollback(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	n, err := channelOf(r)
	if err != nil {
		return 0, nil, err
	}
	return a.request(r, intent{action: model.Rollback, channel: n, choose: func(c model.Channel) (version string, err error) {
		if q := r.URL.Query(); q.Has("expect") && q.Get("expect") != c.Version {
			return "", moved(c, q.Get("expect"))
		}
		if version, err = a.rollbackTarget(r.Context(), c); err == nil && version == "" {
			err = c.RefuseRollback()
		}
		return version, err
	}})
}

func moved(c model.Channel, expected string) error {
	return model.ErrMoved.Because("channel %s/%s points to %s, not the expected %.140s",
		c.Project, c.Name, cmp.Or(c.Version, "no release"), cmp.Or(expected, "no release")).
		Hinted("see: forgeyard release history %s/%s", c.Project, c.Name)
}

// origin identifies a request, so that a retry with the same idempotency key is recognised.
type origin struct {
	caller, key string
	digest      [sha256.Size]byte
}

// request stores a new promotion, or returns the one that an earlier request with the same idempotency key created.
func (a api) request(r *http.Request, in intent) (int, any, error) {
	ctx := r.Context()
	key, err := access.IdempotencyKey(r)
	if err != nil {
		return 0, nil, err
	}
	o := origin{caller(r), key, sha256.Sum256(fmt.Appendf(nil, "%s %s %s", in.action, in.channel, in.request))}
	status := http.StatusOK
	id, err := a.repeated(ctx, o)
	if err == nil && id == "" {
		status = http.StatusAccepted
		if id, err = a.insert(ctx, o, in); err != nil {
			// The insert may have failed because a retry of this request reached another daemon first. If so, return that daemon's promotion.
			if first, other := a.repeated(ctx, o); first != "" || errors.Is(other, model.ErrKeyReused) {
				status, id, err = http.StatusOK, first, other
			}
		}
	}
	if err != nil {
		return 0, nil, err
	}
	p, err := a.promotion(ctx, id)
	if err == nil {
		access.Describe(ctx, in.channel.target(), fmt.Sprintf("promotion %s: %s -> %s", p.ID, cmp.Or(p.Previous, "none"), p.Version))
	}
	return status, p, err
}

// repeated returns the promotion that was created with the caller's idempotency key, or "" if there is none.
func (a api) repeated(ctx context.Context, o origin) (string, error) {
	if o.key == "" {
		return "", nil
	}
	type earlier struct {
		ID   string
		Same bool
	}
	var found []earlier
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &found, pgx.RowToStructByPos[earlier],
			`SELECT id, request_digest = $3 FROM forge.promotions WHERE requested_by = $1 AND idempotency_key = $2`, o.caller, o.key, o.digest[:])
	})
	switch {
	case err != nil || len(found) == 0:
		return "", err
	case !found[0].Same:
		return "", model.ErrKeyReused.Because("idempotency key %q was already used by a different request, which created promotion %s", o.key, found[0].ID).
			Hinted("use a new key")
	}
	return found[0].ID, nil
}

// insertSQL inserts a promotion only if the channel's sequence number still equals $11, the value that the caller read.
const insertSQL = `
INSERT INTO forge.promotions (id, project, channel, version, previous, action, overwrite, requested_by, idempotency_key, request_digest, admitted_by, state)
SELECT $3, c.project, c.name, $4, c.version, $5, nullif($6, ''), $7, nullif($8, ''), $9, nullif($10, ''),
       CASE WHEN c.approvals = 0 AND (c.after IS NULL OR $12) THEN 'Approved' ELSE 'Pending' END
  FROM forge.channels c WHERE c.project = $1 AND c.name = $2 AND c.seq = $11`

const releaseDeleted = "FY303"

func (a api) insert(ctx context.Context, o origin, in intent) (string, error) {
	c, err := a.channel(ctx, in.channel)
	if err != nil {
		return "", err
	}
	if c.InFlight != "" && c.After == "" {
		return "", inFlight(c)
	}
	version, err := in.choose(c)
	if err != nil {
		return "", err
	}
	if c.InFlight != "" {
		yields, err := a.yields(ctx, c, version, false)
		if err != nil {
			return "", err
		}
		if !yields {
			return "", inFlight(c)
		}
	}
	id, insert, err := a.admit(ctx, o, in, c, version)
	if err != nil {
		return "", err
	}
	var stored int64
	err = a.write(ctx, func(b *pgx.Batch) {
		b.Queue(lockChannelSQL, c.Project, c.Name)
		b.Queue(cancelPendingSQL, c.InFlight, o.caller)
		insert(b, &stored)
	})
	if query.State(err) == releaseDeleted {
		return "", noRelease(c.Project, version)
	}
	if query.State(err) == query.UniqueViolation || err == nil && stored == 0 {
		return "", model.ErrInFlight.Because("channel %s was changed concurrently by another promotion", in.channel).
			Hinted("see: forgeyard release history %s", in.channel)
	}
	return id, err
}

// admit checks whether the version may be promoted to channel c. It returns the new promotion's id,
// and a function that adds the promotion's INSERT to a batch.
func (a api) admit(ctx context.Context, o origin, in intent, c model.Channel, version string) (id string, insert func(b *pgx.Batch, stored *int64), err error) {
	release, err := a.release(ctx, c.Project, version)
	if err != nil {
		return "", nil, err
	}
	var revision string
	if a.Admit != nil {
		revision, err = a.Admit(ctx, model.Intent{
			Project: c.Project, Channel: c.Name, Version: version, Previous: c.Version, Action: in.action,
			Global: c.Global, Run: release.Run, Files: release.Files, RequestedBy: o.caller,
		})
		if err != nil {
			return "", nil, err
		}
	}
	var open bool
	if c.After != "" {
		if open, err = a.gateIsOpen(ctx, c.Project, c.Name, in.action, version); err != nil {
			return "", nil, err
		}
	}
	id = ulid.Make().String()
	return id, func(b *pgx.Batch, stored *int64) {
		query.Affected(b, stored, insertSQL, c.Project, c.Name, id, version, in.action, in.overwrite, o.caller, o.key, o.digest[:], revision, c.Seq, open)
	}, nil
}
