// This file shows, approves, cancels and abandons a stored promotion.

package api

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// successorSQL is the promotion that has replaced the promotion p, or NULL. One transaction cancels the old promotion
// and stores the new one, in the name of the same caller.
const successorSQL = `CASE WHEN p.state = 'Cancelled' THEN (
  SELECT jsonb_build_object('id', id, 'version', version) FROM (
    SELECT * FROM forge.promotions n WHERE (n.project, n.channel) = (p.project, p.channel) AND n.ordinal > p.ordinal
     ORDER BY n.ordinal LIMIT 1) n
   WHERE n.requested_by = p.cancelled_by AND n.requested_at < p.finished_at + interval '1 s') END`

const promotionSQL = `
SELECT p.ordinal, p.id, p.project, p.channel, p.version, coalesce(p.previous, ''), p.action, p.state,
       coalesce((SELECT r.reason FROM forge.rejections r WHERE r.promotion_id = p.id), p.reason),
       CASE p.state WHEN 'Published' THEN p.seq ELSE 0 END, coalesce(p.epoch, 0), p.requested_by, p.requested_at, coalesce(p.admitted_by, ''),
       ARRAY(SELECT a.approver FROM forge.approvals a WHERE a.promotion_id = p.id ORDER BY a.at),
       CASE p.state WHEN 'Pending' THEN c.approvals ELSE 0 END, coalesce(p.cancelled_by, ''), p.finished_at, c.global,
       CASE WHEN p.state IN ('Pending', 'Approved') THEN ` + outcome.GateSQL + ` END,
       (SELECT coalesce(jsonb_agg(to_jsonb(x) ORDER BY x.position), '[]') FROM forge.publications x WHERE x.promotion_id = p.id),
       EXISTS (SELECT FROM forge.rejections r WHERE r.promotion_id = p.id), ` + successorSQL + `
  FROM forge.promotions p JOIN forge.channels c ON (c.project, c.name) = (p.project, p.channel) `

func (a api) scanPromotion(row pgx.CollectableRow) (n numbered[model.Promotion], err error) {
	p, global := &n.item, false
	var gate *outcome.Gate
	var isRejected bool
	err = row.Scan(&n.ordinal, &p.ID, &p.Project, &p.Channel, &p.Version, &p.Previous, &p.Action, &p.State, &p.Reason, &p.Seq, &p.Epoch,
		&p.RequestedBy, &p.RequestedAt, &p.AdmittedBy, &p.ApprovedBy, &p.ApprovalsNeeded, &p.CancelledBy,
		&p.FinishedAt, &global, &gate, &p.Publications, &isRejected, &p.ReplacedBy)
	switch {
	case isRejected:
		p.Cancellation, p.ReplacedBy = model.Rejected, nil
	case p.ReplacedBy != nil:
		p.Cancellation = model.Replaced
	case p.State == model.Cancelled:
		p.Cancellation = model.Withdrawn
	}
	if v := gate.Decide(); v.State == outcome.Waiting {
		p.Gate = v.Why
	}
	p.Waiting = a.waiting(*p, global)
	return n, err
}

// waiting describes what an unfinished promotion is waiting for. It returns "" if the promotion is simply in progress.
func (a api) waiting(p model.Promotion, global bool) string {
	maintenance := a.View().Maintenance
	switch {
	case p.State.Final():
		return ""
	case p.Gate != "":
		return p.Gate
	// The promotion has enough approvals and no gate blocks it, yet it is still Pending. Its gate must
	// have just opened, and the coordinator has not reacted yet.
	case p.State == model.Pending && len(p.ApprovedBy) >= p.ApprovalsNeeded:
		return "the ReleaseCoordinator"
	case p.State == model.Pending:
		return fmt.Sprintf("approval (%d of %d)", len(p.ApprovedBy), p.ApprovalsNeeded)
	case p.State == model.Approved && access.Promotion.BlockedBy(maintenance):
		return fmt.Sprintf("the end of maintenance (%s)", maintenance)
	case !a.coordinated():
		return "a ReleaseCoordinator; see: forgeyard cluster roles"
	case p.State == model.Approved && global:
		return "the promotions of other global channels"
	}
	for _, x := range p.Publications {
		if x.State == model.Unknown {
			return "publisher " + x.Publisher + ": " + x.Detail
		}
	}
	return ""
}

var idPrefix = lazyregexp.New(`^[0-9A-Z]{1,26}$`)

// promotion reads the promotion whose id starts with the given prefix.
func (a api) promotion(ctx context.Context, given string) (model.Promotion, error) {
	var found []numbered[model.Promotion]
	if prefix := strings.ToUpper(given); idPrefix.MatchString(prefix) {
		err := a.DB.Batch(ctx, func(b *pgx.Batch) {
			query.Rows(b, &found, a.scanPromotion, promotionSQL+`WHERE p.id >= $1 AND p.id < $1 || '~' LIMIT 2`, prefix)
		})
		if err != nil {
			return model.Promotion{}, err
		}
	}
	switch len(found) {
	case 0:
		return model.Promotion{}, access.ErrNotFound.Because("no promotion %.64q", given).Hinted("list them with: forgeyard release history PROJECT/CHANNEL")
	case 2:
		return model.Promotion{}, access.ErrBadRequest.Because("several promotion ids start with %q", given).Hinted("give more of the id")
	}
	p, err := found[0].item, error(nil)
	p.Meta = meta("Promotion")
	p.Outcomes, err = a.outcomes(ctx, p.Project, p.Version)
	return p, err
}

func (a api) promotionOf(r *http.Request) (model.Promotion, error) {
	p, err := a.promotion(r.Context(), r.PathValue("id"))
	if err == nil {
		access.Describe(r.Context(), channelName{p.Project, p.Channel}.target(), "promotion "+p.ID+" of "+p.Version)
	}
	return p, err
}

func (a api) showPromotion(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	p, err := a.promotionOf(r)
	if err != nil || p.State != model.Pending {
		return http.StatusOK, p, err
	}
	isAmongSQL := `SELECT EXISTS (SELECT FROM unnest($1::text[]) one WHERE ` +
		personSQL("one") + ` = ` + personSQL("$2") + `)`
	err = a.DB.Batch(r.Context(), func(b *pgx.Batch) {
		query.Row(b, &p.RequestedByCaller, isAmongSQL, []string{p.RequestedBy}, caller(r))
		query.Row(b, &p.ApprovedByCaller, isAmongSQL, p.ApprovedBy, caller(r))
	})
	return http.StatusOK, p, err
}

// change updates the promotion that the request names, and returns the result. The callback `fill` adds the SQL statements to the batch.
func (a api) change(r *http.Request, fill func(b *pgx.Batch, id, caller string)) (model.Promotion, error) {
	p, err := a.promotionOf(r)
	if err != nil {
		return p, err
	}
	return a.changeFound(r, p, fill)
}

func (a api) changeFound(r *http.Request, p model.Promotion, fill func(b *pgx.Batch, id, caller string)) (model.Promotion, error) {
	if err := a.write(r.Context(), func(b *pgx.Batch) { fill(b, p.ID, caller(r)) }); err != nil {
		return p, err
	}
	return a.promotion(r.Context(), p.ID)
}

// personSQL returns an SQL expression for a caller's identity. It ignores case, because providers let users change the
// case of their name.
func personSQL(caller string) string { return "lower(forge.principal(" + caller + "))" }

// approve records the caller's approval of a promotion. A repeated approval by the same person changes nothing.
func (a api) approve(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	var own, counted []bool
	me := personSQL("$2")
	mine := `SELECT true FROM forge.approvals WHERE promotion_id = $1 AND ` + personSQL("approver") + ` = ` + me
	p, err := a.promotionOf(r)
	if err != nil {
		return 0, nil, err
	}
	open, err := a.gateIsOpen(r.Context(), p.Project, p.Channel, p.Action, p.Version)
	if err != nil {
		return 0, nil, err
	}
	p, err = a.changeFound(r, p, func(b *pgx.Batch, id, caller string) {
		b.Queue(`SELECT FROM forge.promotions WHERE id = $1 FOR NO KEY UPDATE`, id) // The lock makes concurrent approvals see each other.
		const pending = ` FROM forge.promotions WHERE id = $1 AND state = 'Pending' AND `
		query.Rows(b, &own, pgx.RowTo[bool], `SELECT true`+pending+personSQL("requested_by")+` = `+me, id, caller)
		b.Queue(`INSERT INTO forge.approvals (promotion_id, approver)
			SELECT id, $2`+pending+personSQL("requested_by")+` <> `+me+` AND NOT EXISTS (`+mine+`)`, id, caller)
		b.Queue(`UPDATE forge.promotions p SET state = 'Approved' FROM forge.channels c
			WHERE p.id = $1 AND p.state = 'Pending' AND (c.project, c.name) = (p.project, p.channel)
			  AND (SELECT count(*) FROM forge.approvals WHERE promotion_id = $1) >= c.approvals AND (c.after IS NULL OR $2)`, id, open)
		query.Rows(b, &counted, pgx.RowTo[bool], mine, id, caller)
	})
	switch {
	case err == nil && len(own) > 0:
		err = model.ErrOwn.Because("%s requested promotion %s and cannot approve it", caller(r), p.ID).
			Hinted("somebody else must approve it, with a token or certificate of their own, or on a daemon's administration socket")
	case err == nil && len(counted) == 0:
		err = p.Refuse("approved")
	}
	return http.StatusOK, p, err
}

const cancelSQL = `UPDATE forge.promotions SET state = 'Cancelled', cancelled_by = $2 WHERE id = $1 AND state IN ('Pending', 'Approved')`

func (a api) cancel(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	p, err := a.change(r, func(b *pgx.Batch, id, caller string) { b.Queue(cancelSQL, id, caller) })
	if err != nil || p.State == model.Cancelled {
		return http.StatusOK, p, err
	}
	refusal := p.Refuse("cancelled")
	if slices.ContainsFunc(p.Publications, func(x model.Publication) bool { return x.Open }) {
		refusal = refusal.Hinted("if a publisher is stuck, give it up with: forgeyard release cancel %s --force", p.ID)
	}
	return 0, nil, refusal
}

// abandon cancels a promotion that has not started. If it has started, abandon asks the coordinator to skip the publishers that are not finished.
func (a api) abandon(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	p, err := a.change(r, func(b *pgx.Batch, id, caller string) {
		b.Queue(cancelSQL, id, caller)
		b.Queue(`UPDATE forge.promotions SET cancelled_by = $2 WHERE id = $1 AND cancelled_by IS NULL
			AND (state = 'Promoting' OR EXISTS (SELECT FROM forge.publications WHERE promotion_id = $1 AND open))`, id, caller)
	})
	if err == nil && p.CancelledBy == "" {
		err = p.Refuse("cancelled")
	}
	return http.StatusAccepted, p, err
}
