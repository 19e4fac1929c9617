// This file lists, labels and removes hosts.

package api

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// hosts lists the hosts that the caller may see. With a limited permission, those are only the hosts of the permitted
// environments.
func (a API) hosts(ctx context.Context, p access.Permission) ([]model.Host, error) {
	s, err := a.read(ctx, "")
	if who := access.CallerOf(ctx); !who.May(p) {
		foreign := func(environment string) bool { return !who.MayOn(p, environment) }
		for i, h := range s.Hosts { // Hide the details of the disks, because a volume's path would reveal the name of an environment.
			s.Hosts[i].Disks = slices.DeleteFunc(withoutContents(h.Disks), func(d model.Disk) bool { return slices.ContainsFunc(d.Environments, foreign) })
			s.Hosts[i].Usage = h.Usage.Only(func(environment string) bool { return !foreign(environment) })
		}
		s.Environments = slices.DeleteFunc(s.Environments, func(e *record.Environment) bool { return !who.MayOn(p, e.Name) })
		s.Hosts = slices.DeleteFunc(s.Hosts, func(h model.Host) bool {
			return !slices.ContainsFunc(s.Environments, func(e *record.Environment) bool { return uses(e, h) })
		})
	}
	for i, h := range s.Hosts {
		h.Environments = []string{}
		for _, e := range s.Environments {
			if e.Reports[h.Name].Serving != "" {
				h.Environments = append(h.Environments, e.Name)
			}
		}
		s.Hosts[i] = h
	}
	return append([]model.Host{}, s.Hosts...), err
}

func (a API) host(ctx context.Context, name string) (model.Host, error) {
	hosts, err := a.hosts(ctx, access.EnvManage)
	i := slices.IndexFunc(hosts, func(h model.Host) bool { return h.Name == name })
	if err != nil {
		return model.Host{}, err
	}
	if i < 0 {
		return model.Host{}, model.ErrNoHost.Because("no host %.80s", name)
	}
	hosts[i].Meta = meta("Host")
	return hosts[i], nil
}

func (a API) listHosts(_ http.ResponseWriter, r *http.Request) (int, model.HostList, error) {
	hosts, err := a.hosts(r.Context(), access.EnvRead)
	return http.StatusOK, model.HostList{Meta: meta("HostList"), Hosts: hosts}, err
}

// labelSQL adds the labels $2 to the host $1, and creates the host if it is new. It removes the labels and the label keys in $3.
const labelSQL = `
INSERT INTO forge.hosts AS h (name, labels) VALUES ($1, $2)
ON CONFLICT (name) DO UPDATE SET labels = ARRAY(
  SELECT l FROM unnest(h.labels) l WHERE l <> ALL ($3::text[]) AND split_part(l, '=', 1) <> ALL ($3::text[]) UNION SELECT unnest($2::text[]) ORDER BY 1)`

func (a API) label(w http.ResponseWriter, r *http.Request) (int, model.Host, error) {
	var in model.LabelRequest
	ctx, name := r.Context(), r.PathValue("name")
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, model.Host{}, err
	}
	if err := model.CheckHostName(name); err != nil {
		return 0, model.Host{}, err
	}
	if err := a.available(); err != nil {
		return 0, model.Host{}, err
	}
	add, drop := append([]string{}, slices.Compact(slices.Sorted(slices.Values(in.Add)))...), append([]string{}, in.Remove...)
	for _, labels := range [][]string{add, drop} {
		if err := runs.ValidateLabels(labels); err != nil {
			return 0, model.Host{}, model.ErrInvalid.Because("%v", err).Hinted("write labels like env=production")
		}
	}
	for _, label := range add {
		key, _, _ := strings.Cut(label, "=")
		drop = append(drop, key)
	}
	if len(add) == 0 { // a host that has never connected is created only by adding a label
		if _, err := a.host(ctx, name); err != nil {
			return 0, model.Host{}, err
		}
	}
	access.Describe(ctx, "host/"+name, "add ["+strings.Join(add, " ")+"], remove ["+strings.Join(in.Remove, " ")+"]")
	before, err := a.read(ctx, "")
	if err == nil {
		err = a.Store.Batch(ctx, func(b *pgx.Batch) { b.Queue(labelSQL, name, add, drop) })
	}
	if err != nil {
		return 0, model.Host{}, err
	}
	a.Bus.Notify(events.Rollouts)
	h, err := a.host(ctx, name)
	h.Notes = labelNotes(ctx, before, h)
	return http.StatusOK, h, err
}

func (a API) remove(_ http.ResponseWriter, r *http.Request) (int, model.Host, error) {
	h, err := a.host(r.Context(), r.PathValue("name"))
	if err != nil {
		return 0, h, err
	}
	access.Describe(r.Context(), "host/"+h.Name, "")
	tag, err := a.Store.Exec(r.Context(), `DELETE FROM forge.hosts h WHERE name = $1 AND NOT forge.host_present(h)`, h.Name)
	if err == nil && tag.RowsAffected() == 0 {
		err = model.ErrHostInUse.Because("host %s is connected, and would register again as soon as it is removed", h.Name).
			Hinted("remove its labels so that it stops its services, then stop `forgeyard host run` on it")
	}
	a.Bus.Notify(events.Rollouts)
	return http.StatusOK, h, err
}

// withoutContents returns the disks without the lists of what takes up their space, because those lists reveal the names of other environments.
func withoutContents(disks []model.Disk) []model.Disk {
	disks = slices.Clone(disks)
	for i := range disks {
		disks[i].Contents, disks[i].Left = nil, nil
	}
	return disks
}
