// This file lets an approver reject a promotion.

package api

import (
	"net/http"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	rejected     = "rejected"
	maxRejection = 500 // the maximum length in bytes of the reason for a rejection
)

// reject cancels a promotion that waits for approval. One rejection is enough, and repeating it changes nothing.
func (a api) reject(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.RejectRequest
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, nil, err
	}
	if len(in.Reason) > maxRejection {
		return 0, nil, access.ErrBadRequest.Because("reason: %d bytes; the limit is %d", len(in.Reason), maxRejection)
	}
	reason := rejected
	if why := strings.Join(strings.Fields(store.Text(in.Reason, maxRejection)), " "); why != "" {
		reason += ": " + why
	}
	var rejections []bool
	p, err := a.change(r, func(b *pgx.Batch, id, caller string) {
		b.Queue(`WITH cancelled AS (UPDATE forge.promotions SET state = 'Cancelled', cancelled_by = $2 WHERE id = $1 AND state = 'Pending' RETURNING id)
			INSERT INTO forge.rejections SELECT id, $3 FROM cancelled`, id, caller, reason)
		query.Rows(b, &rejections, pgx.RowTo[bool], `SELECT true FROM forge.rejections WHERE promotion_id = $1`, id)
	})
	if err == nil && len(rejections) == 0 {
		err = p.Refuse(rejected)
	}
	return http.StatusOK, p, err
}
