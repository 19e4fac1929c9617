// Package jobgraph lays out the dependency graph of a run's jobs. Each job's box is placed one column to the right of its rightmost
// dependency. An edge that crosses a column gets its own lane there. Otherwise it could pass behind a box, and seem to start or end at it.
package jobgraph

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	boxWidth, boxHeight = 164, 44
	columnGap, rowGap   = 52, 10
	laneHeight          = 6

	leastGrouped = 6   // the minimum number of jobs with the same edges that are grouped into one box
	failedApart  = 3   // the maximum number of failed jobs in a group that get a box of their own
	maxBoxes     = 80  // A larger graph would be unreadable.
	maxLanes     = 400 // maxLanes keeps the graph readable. A lane is the space for one edge to cross one column.
)

// Graph is the layout of a run's jobs, in pixels.
type Graph struct {
	Width, Height int
	Boxes         []Box
	Edges         []Edge
	Around        string // Around names a job if the whole graph is too large. Only that job and its direct neighbours are then drawn.
}

// Box is a job, or a group of jobs.
type Box struct {
	X, Y, Width int
	Jobs        []*model.Job // one job, or all the jobs of a group
}

// Edge is a line from one column of the graph to the next. Lane is set if the line continues across
// that next column, because the dependency spans several columns.
type Edge struct {
	X1, Y1, X2, Y2 int
	Lane           bool
}

// Path returns the SVG path data that draws the edge.
func (e Edge) Path() string {
	middle := (e.X1 + e.X2) / 2
	path := fmt.Sprintf("M%d %dC%d %d %d %d %d %d", e.X1, e.Y1, middle, e.Y1, middle, e.Y2, e.X2-6, e.Y2)
	if e.Lane {
		return path + fmt.Sprintf("H%d", e.X2+boxWidth)
	}
	return path + fmt.Sprintf("H%d", e.X2-1)
}

// node is one cell in the drawing of the job graph. A node with jobs is drawn as a box. A node without
// jobs reserves space (a lane) for an edge that crosses its column.
type node struct {
	jobs   []*model.Job
	from   []*node
	column int // -1 until it is known
	y      int // the vertical position of the node's centre
}

func (n *node) height() int {
	if n.jobs == nil {
		return laneHeight
	}
	return boxHeight
}

// Draw lays out the graph of all jobs. If there are too many, it includes only the selected job with its direct dependencies and dependents.
func Draw(jobs []*model.Job, selected *model.Job) Graph {
	if columns := arrange(group(jobs, selected)); columns != nil {
		return place(columns)
	}
	near := slices.DeleteFunc(slices.Clone(jobs), func(j *model.Job) bool {
		return j != selected && !slices.Contains(j.Needs, selected.Name) && !slices.Contains(selected.Needs, j.Name)
	})
	g := place(arrange(group(near, selected)))
	g.Around = selected.Name
	return g
}

// group groups the jobs into the boxes of the diagram. Jobs share a box only if they have the same
// dependencies and dependents, so that each edge of the box applies to all of its jobs.
func group(jobs []*model.Job, selected *model.Job) (nodes []*node) {
	neededBy, nodeOf := map[string][]string{}, map[string]*node{}
	for _, j := range jobs {
		nodeOf[j.Name] = nil
		for _, need := range j.Needs {
			neededBy[need] = append(neededBy[need], j.Name)
		}
	}
	needs := func(j *model.Job) []string {
		return slices.DeleteFunc(slices.Sorted(slices.Values(j.Needs)), func(name string) bool { _, drawn := nodeOf[name]; return !drawn })
	}
	keys, alike := make([]string, len(jobs)), map[string]int{}
	for i, j := range jobs {
		keys[i] = strings.Join(needs(j), "\x00") + "\x01" + strings.Join(neededBy[j.Name], "\x00")
		alike[keys[i]]++
	}
	shared, failed := map[string]*node{}, map[string]int{}
	for i, j := range jobs {
		key := keys[i]
		if j.State == model.JobFailed {
			failed[key]++
		}
		apart := alike[key] < leastGrouped || j == selected || j.State == model.JobFailed && failed[key] <= failedApart
		n := shared[key]
		if apart || n == nil {
			n = &node{column: -1}
			nodes = append(nodes, n)
		}
		if !apart {
			shared[key] = n
		}
		n.jobs, nodeOf[j.Name] = append(n.jobs, j), n
	}
	for _, n := range nodes {
		for _, need := range needs(n.jobs[0]) {
			if !slices.Contains(n.from, nodeOf[need]) {
				n.from = append(n.from, nodeOf[need])
			}
		}
	}
	return nodes
}

// arrange puts the boxes into columns and adds the lanes. It returns nil for a graph that is too large.
func arrange(nodes []*node) (columns [][]*node) {
	if len(nodes) > maxBoxes {
		return nil
	}
	var settle func(n *node) int
	settle = func(n *node) int { // The recursion ends, because the jobs of a submitted run have no dependency cycle.
		if n.column < 0 {
			n.column = 0
			for _, from := range n.from {
				n.column = max(n.column, settle(from)+1)
			}
		}
		return n.column
	}
	for _, n := range nodes {
		for len(columns) <= settle(n) {
			columns = append(columns, nil)
		}
		columns[n.column] = append(columns[n.column], n)
	}
	laneAfter := map[*node]*node{} // Edges that leave the same job share one path through the columns that they cross.
	for _, n := range nodes {
		for i, from := range n.from {
			for ; from.column < n.column-1; from = laneAfter[from] {
				if laneAfter[from] == nil {
					laneAfter[from] = &node{from: []*node{from}, column: from.column + 1}
					columns[from.column+1] = append(columns[from.column+1], laneAfter[from])
				}
			}
			n.from[i] = from
		}
	}
	if len(laneAfter) > maxLanes {
		return nil
	}
	return columns
}

// place sorts the boxes of each column by the positions of their predecessors, which avoids most edge crossings.
func place(columns [][]*node) (g Graph) {
	source := func(n *node) (sum int) {
		for _, from := range n.from {
			sum += from.y
		}
		return sum / max(1, len(n.from))
	}
	for c, column := range columns {
		slices.SortStableFunc(column, func(a, b *node) int {
			return cmp.Or(cmp.Compare(source(a), source(b)), cmp.Compare(urgency(a.jobs), urgency(b.jobs)))
		})
		x, top := 2+c*(boxWidth+columnGap), 2
		for _, n := range column {
			n.y = top + n.height()/2
			for _, from := range n.from {
				g.Edges = append(g.Edges, Edge{x - columnGap, from.y, x, n.y, n.jobs == nil})
			}
			if n.jobs != nil {
				g.Boxes = append(g.Boxes, Box{x, top, boxWidth, n.jobs})
			}
			top += n.height() + rowGap
		}
		g.Width, g.Height = x+boxWidth+6, max(g.Height, top-rowGap+6)
	}
	return g
}

// urgency returns a tie-breaking sort key for a box in the job graph. It is 0 if one of the box's jobs has failed, and 1 otherwise.
func urgency(jobs []*model.Job) int {
	if slices.ContainsFunc(jobs, func(j *model.Job) bool { return j.State == model.JobFailed }) {
		return 0
	}
	return 1
}
