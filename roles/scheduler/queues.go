// This file adds to the statistics of the queues why their jobs wait, and which runs wait in concurrency groups.

package scheduler

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// samplesSQL selects a job of the oldest run for each of the label sets that surveySQL lists.
const samplesSQL = `
SELECT labels, (min(ARRAY[run_id::text, name::text]))[1], (min(ARRAY[run_id::text, name::text]))[2]
  FROM forge.jobs WHERE state = 'queued' GROUP BY labels ORDER BY count(*) DESC, labels LIMIT $1`

const groupsSQL = `
SELECT min(r.concurrency ->> 'group'), count(*) FILTER (WHERE NOT g.has_turn),
       (array_agg(g.run_id::text ORDER BY g.seq) FILTER (WHERE NOT g.has_turn))[1],
       coalesce(min(g.run_id::text) FILTER (WHERE g.has_turn), '')
  FROM forge.gated_runs g JOIN forge.runs r ON r.id = g.run_id WHERE g.group_key IS NOT NULL
 GROUP BY g.group_key HAVING NOT bool_and(g.has_turn) ORDER BY 2 DESC, 1 LIMIT $1`

// queueFacts holds what the database knows about the waiting jobs.
type queueFacts struct {
	survey  model.Survey
	samples []sampleJob
	groups  []model.GroupDepth
	agents  []agentRow
}

// sampleJob is one of the jobs that wait for a set of labels.
type sampleJob struct {
	Labels   []string
	Run, Job string
}

func readQueues(ctx context.Context, db Database) (f queueFacts, err error) {
	err = db.Batch(ctx, func(b *pgx.Batch) {
		queueSurvey(b, defaultAgentTTL, &f.survey)
		query.Structs(b, &f.samples, samplesSQL, Listed)
		query.Structs(b, &f.groups, groupsSQL, Listed)
		queueAgents(b, &f.agents)
	})
	return f, err
}

// document explains each set of labels in the words of forgeyard run why.
func (f queueFacts) document(role model.RoleState) model.QueuesDocument {
	doc := model.QueuesDocument{APIVersion: apiVersion, Kind: "QueueList", Survey: f.survey, Groups: f.groups}
	doc.Labels = slices.Clone(doc.Labels)
	s := situation{role: role, agents: f.agents}
	for i := range doc.Labels {
		l := &doc.Labels[i]
		hasLabels := func(j sampleJob) bool { return slices.Equal(j.Labels, l.Labels) }
		if j := slices.IndexFunc(f.samples, hasLabels); j >= 0 {
			l.Run, l.Job = f.samples[j].Run, f.samples[j].Job
		}
		l.Cause = "an agent is free, and takes them in turn"
		if first := s.reasons(waiting{state: "queued", labels: l.Labels})[0]; first.Code != model.WaitsForTurn {
			l.Cause = first.Message
		}
	}
	return doc
}
