// This file tests that the graph of jobs shows every dependency and no other.

package jobgraph

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// seen traces the drawn edges as a viewer would, and returns "NEED>JOB" for each dependency that they show.
func seen(t *testing.T, g Graph) (pairs []string) {
	var follow func(from Box, x, y int)
	follow = func(from Box, x, y int) {
		for _, e := range g.Edges {
			if e.X1 != x || e.Y1 != y {
				continue
			}
			at := slices.IndexFunc(g.Boxes, func(b Box) bool { return b.X == e.X2 && e.Y2 >= b.Y && e.Y2 <= b.Y+boxHeight })
			require.Equal(t, columnGap, e.X2-e.X1)
			require.Equal(t, e.Lane, at < 0, "an edge passes behind a box, or ends at none")
			if e.Lane {
				follow(from, e.X2+boxWidth, e.Y2)
				continue
			}
			for _, need := range from.Jobs {
				for _, j := range g.Boxes[at].Jobs {
					pairs = append(pairs, need.Name+">"+j.Name)
				}
			}
		}
	}
	for _, b := range g.Boxes {
		follow(b, b.X+boxWidth, b.Y+boxHeight/2)
	}
	slices.Sort(pairs)
	return pairs
}

func TestGraphShowsExactlyTheDependencies(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var jobs []*model.Job
		var want []string
		for i := range 2 + random.IntN(30) {
			j := &model.Job{Name: fmt.Sprint("j", i), State: []model.JobState{model.JobFailed, model.JobSucceeded}[random.IntN(2)]}
			for _, need := range jobs[:min(i, 1+int(seed%12))] {
				if random.IntN(3) == 0 {
					j.Needs, want = append(j.Needs, need.Name), append(want, need.Name+">"+j.Name)
				}
			}
			jobs = append(jobs, j)
		}
		slices.Sort(want)
		require.Equal(t, want, seen(t, Draw(jobs, jobs[0])), "seed %d", seed)
	}
}

func TestLargeGraphShowsOnlyTheSelectedJobAndItsNeighbours(t *testing.T) {
	jobs := []*model.Job{{Name: "0"}}
	for i := 1; i < 2000; i++ {
		jobs = append(jobs, &model.Job{Name: fmt.Sprint(i), Needs: []string{fmt.Sprint(i - 1)}})
	}
	g := Draw(jobs, jobs[700])
	require.Equal(t, "700", g.Around)
	require.Equal(t, []string{"699>700", "700>701"}, seen(t, g))
}
