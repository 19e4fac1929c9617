// This file names the tables of commits, and puts the largest and most unusual first. Sessions and queues delete rows
// all day, so commits that resemble many others are only summed up.

package changes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// maxListed limits the commits of a list, and its sums.
	maxListed = 30
	// From routineCommits on, commits of one shape are routine, unless they have unusualFactor times the mean of the
	// others' rows.
	routineCommits, unusualFactor = 10, 10
	// firstUserFile is the number below which only catalogs have files.
	firstUserFile = 16384
)

type ranking struct {
	history, table string
	relations      map[pglog.File]pglog.Relation
	newest         map[tableID]pglog.File
	databases      map[uint32]string
	shapes         map[string]*shape
}

type tableID struct{ database, oid uint32 }

// shape has the commits that have changed the same tables in the same way.
type shape struct {
	sum     model.RoutineCommits
	largest []model.Transaction // in the order of the list
}

// newRanking takes the relations from old to new. If a table is named, the list has each commit that has changed it.
func newRanking(history string, relations []pglog.Relation, table string) *ranking {
	r := &ranking{
		history: history, table: table, relations: map[pglog.File]pglog.Relation{}, newest: map[tableID]pglog.File{},
		databases: map[uint32]string{}, shapes: map[string]*shape{},
	}
	for _, relation := range relations { // A relation's first file has the number of its OID.
		r.relations[pglog.File{Database: relation.Database, Number: relation.OID}] = relation
	}
	for _, relation := range relations {
		r.relations[relation.File], r.newest[tableID{relation.Database, relation.OID}] = relation, relation.File
		r.databases[relation.Database] = cmp.Or(relation.DatabaseName, r.databases[relation.Database])
	}
	return r
}

func (r *ranking) isWanted(table string) bool {
	unquoted := func(name string) string { return strings.TrimPrefix(strings.ReplaceAll(name, `"`, ""), "public.") }
	return table != "" && strings.EqualFold(unquoted(table), unquoted(r.table))
}

func (r *ranking) hasTable() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(r.relations)), func(relation pglog.Relation) bool {
		return r.isWanted(relation.Table)
	})
}

// changesOf leaves out insertions, and whatever is not a table of the user's.
func (r *ranking) changesOf(c pglog.Commit) (changes []model.TableChange) {
	add := func(file pglog.File, table string, kind model.ChangeKind, rows int64) {
		database := cmp.Or(r.databases[file.Database], fmt.Sprint("database ", file.Database))
		isSame := func(c model.TableChange) bool { return c.Database == database && c.Table == table && c.Kind == kind }
		if i := slices.IndexFunc(changes, isSame); i >= 0 {
			changes[i].Rows += rows
		} else if table != "" {
			changes = append(changes, model.TableChange{Database: database, Table: table, Kind: kind, Rows: rows})
		}
	}
	createsOrDrops := false
	for change, rows := range c.Rows {
		relation, isKnown := r.relations[change.File]
		if !isKnown && change.Number >= firstUserFile {
			relation.Table = fmt.Sprint("file ", change.Number)
		}
		createsOrDrops = createsOrDrops || relation.OID == pglog.ClassOID && change.Operation != pglog.Update
		switch change.Operation {
		case pglog.Delete:
			add(change.File, relation.Table, model.RowsDeleted, rows)
		case pglog.Update:
			add(change.File, relation.Table, model.RowsUpdated, rows)
		}
	}
	isNamed := false
	for _, file := range c.Deleted {
		relation, isKnown := r.relations[file]
		kind := model.TableTruncated
		if createsOrDrops && r.newest[tableID{file.Database, relation.OID}] == file {
			kind = model.TableDropped
		} else if createsOrDrops {
			kind = model.TableRewritten
		}
		isNamed = isNamed || isKnown
		add(file, relation.Table, kind, 0)
	}
	if len(c.Deleted) > 0 && !isNamed && !createsOrDrops { // The table was truncated twice between two backups.
		add(c.Deleted[0], fmt.Sprint("file ", c.Deleted[0].Number), model.TableTruncated, 0)
	}
	slices.SortFunc(changes, func(a, b model.TableChange) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Database, b.Database), cmp.Compare(a.Table, b.Table))
	})
	return changes
}

func (r *ranking) add(c pglog.Commit) {
	changes := r.changesOf(c)
	isWanted := func(c model.TableChange) bool { return r.table == "" || r.isWanted(c.Table) }
	if !slices.ContainsFunc(changes, isWanted) {
		return
	}
	var key strings.Builder
	for _, change := range changes {
		key.WriteString(change.Database + "\x00" + change.Table + "\x00" + string(change.Kind) + "\x00")
	}
	s := r.shapes[key.String()]
	if s == nil {
		s = &shape{sum: model.RoutineCommits{Changes: slices.Clone(changes)}}
		r.shapes[key.String()] = s
	} else {
		for i, change := range changes {
			s.sum.Changes[i].Rows += change.Rows
		}
	}
	s.sum.Commits++
	commit := model.Transaction{Time: c.Time.UTC(), Changes: changes, Partial: c.IsPartial}
	if i, _ := slices.BinarySearchFunc(s.largest, commit, compare); i < maxListed {
		before := restorepoint.Moment{
			Time: c.Time.Add(-time.Microsecond), History: r.history, Position: uint64(c.Start),
		}
		commit.ID, commit.Before = c.Start.String(), before.ID()
		s.largest = slices.Insert(s.largest[:min(len(s.largest), maxListed-1)], i, commit)
	}
}

func rowsOf(changes []model.TableChange) (rows int64) {
	for _, c := range changes {
		rows += c.Rows
	}
	return rows
}

// compare puts the commits first that have emptied a table, then those with more rows, and then the newer ones.
func compare(a, b model.Transaction) int {
	emptied := func(c model.Transaction) (tables int) {
		for _, change := range c.Changes {
			if change.Kind == model.TableTruncated || change.Kind == model.TableDropped {
				tables++
			}
		}
		return tables
	}
	return cmp.Or(cmp.Compare(emptied(b), emptied(a)), cmp.Compare(rowsOf(b.Changes), rowsOf(a.Changes)),
		b.Time.Compare(a.Time))
}

// unusual takes the commits out of the sum that are far larger than its others.
func (s *shape) unusual() []model.Transaction {
	rest, n := rowsOf(s.sum.Changes), 0
	for i, c := range s.largest[:min(len(s.largest), s.sum.Commits/2)] {
		rows := rowsOf(c.Changes)
		if rest -= rows; rows*int64(s.sum.Commits-i-1) > unusualFactor*rest {
			n = i + 1
		}
	}
	for _, c := range s.largest[:n] {
		s.sum.Commits--
		for i, change := range c.Changes {
			s.sum.Changes[i].Rows -= change.Rows
		}
	}
	return s.largest[:n]
}

// list ends the ranking.
func (r *ranking) list() model.ChangeList {
	list := model.ChangeList{Commits: []model.Transaction{}}
	for _, key := range slices.Sorted(maps.Keys(r.shapes)) {
		s := r.shapes[key]
		if r.table != "" || s.sum.Commits < routineCommits {
			list.Commits, list.More = append(list.Commits, s.largest...), list.More+s.sum.Commits-len(s.largest)
			continue
		}
		list.Commits = append(list.Commits, s.unusual()...)
		list.Routine = append(list.Routine, s.sum)
	}
	slices.SortStableFunc(list.Commits, compare)
	slices.SortStableFunc(list.Routine, func(a, b model.RoutineCommits) int { return b.Commits - a.Commits })
	list.More += max(0, len(list.Commits)-maxListed)
	for _, s := range list.Routine[min(len(list.Routine), maxListed):] {
		list.More += s.Commits
	}
	list.Commits = list.Commits[:min(len(list.Commits), maxListed)]
	list.Routine = list.Routine[:min(len(list.Routine), maxListed)]
	return list
}
