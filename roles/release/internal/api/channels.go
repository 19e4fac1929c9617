// This file serves the settings, the list and the history of channels.

package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

const maxApprovals = 16

// inFlightSQL finds the unfinished promotion of channel c.
const inFlightSQL = `SELECT p.id FROM forge.promotions p WHERE (p.project, p.channel) = (c.project, c.name) AND p.state IN ('Pending', 'Approved', 'Promoting')`

const channelSQL = `
SELECT c.project, c.name, c.publishers, c.approvals, c.global, coalesce(c.after, ''), coalesce(c.version, ''), c.seq, coalesce((` +
	inFlightSQL + `), '') FROM forge.channels c `

// lockChannelSQL locks the channel's row, so that a request waits for every other change
// of the channel. The statements after it see those changes.
const lockChannelSQL = `SELECT FROM forge.channels WHERE project = $1 AND name = $2 FOR NO KEY UPDATE`

func scanChannel(row pgx.CollectableRow) (c model.Channel, err error) {
	err = row.Scan(&c.Project, &c.Name, &c.Publishers, &c.Approvals, &c.Global, &c.After, &c.Version, &c.Seq, &c.InFlight)
	return c, err
}

// channelName is a checked project and channel name.
type channelName struct{ project, name string }

func (n channelName) String() string { return n.project + "/" + n.name }
func (n channelName) target() string { return "channel/" + n.String() }

func channelOf(r *http.Request) (channelName, error) {
	n := channelName{r.PathValue("project"), r.PathValue("channel")}
	access.Describe(r.Context(), n.target(), "")
	if err := model.CheckName("project", n.project); err != nil {
		return n, err
	}
	return n, model.CheckName("channel", n.name)
}

func (a api) channel(ctx context.Context, n channelName) (model.Channel, error) {
	var found []model.Channel
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &found, scanChannel, channelSQL+`WHERE c.project = $1 AND c.name = $2`, n.project, n.name)
	})
	if err != nil {
		return model.Channel{}, err
	}
	if len(found) == 0 {
		return model.Channel{}, access.ErrNotFound.Because("no channel %s", n).Hinted("create it with: forgeyard release channel set %s --publish NAME", n)
	}
	return found[0], nil
}

// setChannel creates a channel or changes the given settings. The settings cannot change while a promotion is in progress.
func (a api) setChannel(w http.ResponseWriter, r *http.Request) (int, any, error) {
	var in model.ChannelRequest
	n, err := channelOf(r)
	if err != nil {
		return 0, nil, err
	}
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, nil, err
	}
	err = a.checkSettings(in)
	if err == nil && in.Publishers != nil {
		err = a.checkPublishers(r.Context(), *in.Publishers)
	}
	if err == nil && in.After != nil {
		*in.After, err = a.checkGate(r.Context(), n, *in.After)
	}
	if err != nil {
		return 0, nil, err
	}
	const wanted = `(coalesce($3, c.publishers), coalesce($4, c.approvals), coalesce($5, c.global), nullif(coalesce($6, c.after), ''))`
	var created int64
	var after []model.Channel
	err = a.write(r.Context(), func(b *pgx.Batch) {
		args := []any{n.project, n.name, in.Publishers, in.Approvals, in.Global, in.After}
		query.Affected(b, &created, `INSERT INTO forge.channels (project, name, publishers, approvals, global, after)
			VALUES ($1, $2, coalesce($3::text[], '{}'), coalesce($4, 0), coalesce($5, false), nullif($6, '')) ON CONFLICT DO NOTHING`, args...)
		b.Queue(lockChannelSQL, n.project, n.name)
		b.Queue(`UPDATE forge.channels c SET (publishers, approvals, global, after) = `+wanted+`
			WHERE c.project = $1 AND c.name = $2 AND (c.publishers, c.approvals, c.global, c.after) IS DISTINCT FROM `+
			wanted+` AND NOT EXISTS (`+inFlightSQL+`)`, args...)
		query.Rows(b, &after, scanChannel, channelSQL+`WHERE c.project = $1 AND c.name = $2`, n.project, n.name)
	})
	if err != nil {
		return 0, nil, err
	}
	c := after[0]
	if in.Publishers != nil && !slices.Equal(*in.Publishers, c.Publishers) || in.Approvals != nil && *in.Approvals != c.Approvals ||
		in.Global != nil && *in.Global != c.Global ||
		in.After != nil && *in.After != c.After {
		return 0, nil, inFlight(c)
	}
	access.Describe(r.Context(), n.target(),
		fmt.Sprintf("publishers: %v, approvals: %d, global: %t", c.Publishers, c.Approvals, c.Global)+strings.TrimSuffix(", after: "+c.After, ", after: "))
	c.Meta = meta("Channel")
	if created > 0 {
		return http.StatusCreated, c, nil
	}
	return http.StatusOK, c, nil
}

func (a api) checkSettings(in model.ChannelRequest) error {
	if in.Approvals != nil && (*in.Approvals < 0 || *in.Approvals > maxApprovals) {
		return model.ErrChannel.Because("approvals must be between 0 and %d", maxApprovals)
	}
	if in.Publishers == nil {
		return nil
	}
	for i, name := range *in.Publishers {
		switch {
		case !slices.Contains(a.Publishers, name):
			return model.ErrChannel.Because("this daemon has no publisher named %.80q; its publishers are: %s",
				name, cmp.Or(strings.Join(a.Publishers, ", "), "none")).
				Hinted("publishers are defined under release.publishers in the configuration of every daemon")
		case slices.Contains((*in.Publishers)[:i], name):
			return model.ErrChannel.Because("publisher %s is named twice", name)
		}
	}
	return nil
}

// publisherCheckTimeout limits the check of a channel's publishers, so that the channel can be configured while one of them is down.
const publisherCheckTimeout = 6 * time.Second

func (a api) checkPublishers(ctx context.Context, names []string) error {
	if a.CheckPublisher == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, publisherCheckTimeout)
	defer cancel()
	for _, name := range names {
		if err := a.CheckPublisher(ctx, name); err != nil {
			return model.ErrChannel.Because("publisher %s cannot be used: %v", name, err).
				Hinted("publish to a directory, or to a bucket with conditional writes; only a publisher needs conditional writes, not the artifact store")
		}
	}
	return nil
}

func inFlight(c model.Channel) error {
	return model.ErrInFlight.Because("channel %s/%s has promotion %s in progress", c.Project, c.Name, c.InFlight).
		Hinted("wait for it or cancel it; see: forgeyard release show %s", c.InFlight)
}

func (a api) listChannels(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	project := r.URL.Query().Get("project")
	if err := model.CheckName("project", project); err != nil && project != "" {
		return 0, nil, err
	}
	doc := model.ChannelList{Meta: meta("ChannelList"), Publishers: a.Publishers}
	err := a.DB.Batch(r.Context(), func(b *pgx.Batch) {
		query.Rows(b, &doc.Channels, scanChannel, channelSQL+`WHERE $1 IN ('', c.project) ORDER BY c.project, c.name`, project)
	})
	mine := access.CallerOf(r.Context()).Scopes(access.ReleaseRead)
	doc.Channels = slices.DeleteFunc(doc.Channels, func(c model.Channel) bool { return !mine.Cover(channelName{c.Project, c.Name}.String()) })
	return http.StatusOK, doc, err
}

func (a api) history(_ http.ResponseWriter, r *http.Request) (int, any, error) {
	n, err := channelOf(r)
	if err != nil {
		return 0, nil, err
	}
	p, err := pageOf(r)
	if err != nil {
		return 0, nil, err
	}
	c, err := a.channel(r.Context(), n)
	if err != nil {
		return 0, nil, err
	}
	var rows []numbered[model.Promotion]
	doc := model.History{Meta: meta("ChannelHistory"), Channel: c}
	if doc.RollbackTo, err = a.rollbackTarget(r.Context(), c); err != nil {
		return 0, nil, err
	}
	err = a.DB.Batch(r.Context(), func(b *pgx.Batch) {
		query.Rows(b, &rows, a.scanPromotion, promotionSQL+`WHERE p.project = $1 AND p.channel = $2 AND ($3::bigint = 0 OR p.ordinal < $3)
			ORDER BY p.ordinal DESC LIMIT $4`, n.project, n.name, p.after, p.limit+1)
	})
	doc.Promotions, doc.Next = cut(rows, p.limit)
	return http.StatusOK, doc, err
}
