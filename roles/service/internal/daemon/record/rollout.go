// This file defines the row of a rollout.

package record

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/promoter"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// TokenTTL is how long a host continues a rollout without receiving a newer order, before it reverts. It is longer than a failover of the coordinator.
const TokenTTL = 30 * time.Second

// preparationTTL replaces TokenTTL while a rollout only prepares an undo. The host has changed nothing by then, so it
// can keep what it has prepared through an outage of the fleet's database, such as a failover of Patroni.
const preparationTTL = time.Hour

// Rollout is a row of forge.rollouts. Its Revision omits the list of files.
type Rollout struct {
	ID           string
	Ordinal      int64
	Environment  string
	Action       model.Action
	Instance     string
	Revision     model.Revision
	FilesDigest  string
	Selector     []string
	Policy       model.Policy
	RequestedBy  string
	RequestedAt  time.Time
	AbortedBy    string
	State        model.State
	Progress     Progress
	Number       uint64
	FinishedAt   *time.Time
	Undoes       string   // for a rollback, the rollout that was serving when the rollback was requested
	Undone       bool     // a rollback of this rollout is live or in progress
	Irreversible bool     // the automatic rollback of this rollout was refused or aborted, and will not be requested again
	Skipped      []string // the skipped secrets; see model.Rollout.SkippedSecrets
	Restore      *Restore // set for a restore or a move
	Commit       string

	DroppedVolumes []string
	Overlay        Overlay
	VariableChange *VariableChange // set for a restart that changes variables

	// BoundDigest is the digest to which the release's tag is bound, or "". It is read only for an unfinished rollout that has no digest yet.
	BoundDigest string
	// PlainProbes is true if the release first went live without a model.Visitor. Only a waiting rollout has it.
	PlainProbes bool
	// LastVisitor is the visitor with which the release was last live in this environment, or nil.
	// It is read only for a waiting rollout, and for a live rollback that has no visitor.
	LastVisitor *model.Visitor
	Undo        *UndoPart // set if an undo that the coordinator carries out has requested the rollout
	PromotedBy  string    // see model.Rollout
}

// AbortReason says who has aborted the rollout.
func (r Rollout) AbortReason() string { return "aborted by " + access.Person(r.AbortedBy) }

// LostVisitor reports whether a live rollout lacks the visitor that its release has had before, so that its probes
// may never pass. Only an undo of Forgeyard 0.11.0 has started such rollouts.
func (r Rollout) LostVisitor() bool { return r.Revision.Visitor == nil && r.LastVisitor != nil }

// ByFollow and ByWatch are the requesters that are recorded for automatic rollouts.
const (
	ByFollow = "follow"
	ByWatch  = "watch"
)

// Wins reports whether the rollout is a rollback or a stop. Those go live at once, regardless of other rollouts and of the hosts' reports.
func (r Rollout) Wins() bool { return r.Action == model.Rollback || r.Action == model.Stop }

// Needs lists the capabilities that a host's keeper must have to run the rollout.
func (r Rollout) Needs() []wire.Capability { return wire.Needs(r.Revision) }

// Progress is the state that the coordinator stores while a rollout runs.
type Progress struct {
	Phase      model.Phase        `json:"phase,omitempty"`
	Phases     []model.PhaseStart `json:"phases,omitempty"`
	Since      time.Time          `json:"since,omitzero"` // when the current wait began
	Generation uint64             `json:"generation,omitempty"`
	Epoch      uint64             `json:"epoch,omitempty"`
	Prior      string             `json:"prior,omitempty"`    // the rollout that was live when this one began
	Hosts      []string           `json:"hosts,omitempty"`    // fixed when the rollout begins, with the canaries first
	Absent     []string           `json:"absent,omitempty"`   // the hosts that were left out of the rollout, or later out of its watch period
	Applying   int                `json:"applying,omitempty"` // the number of hosts in Hosts that should start the candidate by now
	Reason     string             `json:"reason,omitempty"`
	Log        []string           `json:"log,omitempty"`
	// Blameless is true if the rollout is reverted for a reason unrelated to the new revision. An
	// environment that follows a channel then retries the rollout.
	Blameless bool `json:"blameless,omitempty"`
	// BeforeUntil is when the rollout's first host loses its permission to run the `before` command. It is zero unless that command may be running.
	BeforeUntil time.Time `json:"before_until,omitzero"`
	// Replaces describes the revision that was live when this rollout began. It is saved here because a
	// rollback may change the live revision in the meantime.
	Replaces *Replaced `json:"replaces,omitempty"`
	// ImageDigest is the digest to which the release is bound, or to which the first host resolved the tag. RevisionSQL adds it to the revision.
	ImageDigest string `json:"image_digest,omitempty"`
	// Visitor is the visitor that the probes imitate. RevisionSQL adds it to the revision.
	Visitor *model.Visitor `json:"visitor,omitempty"`
	// Addresses holds the addresses of the environments that the setting `uses` lists, as of the start of
	// the rollout. RevisionSQL adds them to the revision.
	Addresses map[string]string `json:"addresses,omitempty"`
	// OtherPorts lists the ports of other environments. This environment's variables and secrets must not mention them.
	OtherPorts []wire.OtherPort `json:"other_ports,omitempty"`
	// Backups lists the backups that are taken before the migration.
	Backups []model.MigrationBackup `json:"backups,omitempty"`

	// The following fields are set only for a restore or a move. OldHome is the host that the data is
	// moving away from. It is "" if there is no such host, or if that host does not run the service.
	OldHome     string            `json:"old_home,omitempty"`
	OldHomeStep wire.HandoverStep `json:"old_home_step,omitempty"` // the step that OldHome must reach
	Snapshot    string            `json:"snapshot,omitempty"`
	Restored    model.Snapshot    `json:"restored,omitzero"`  // the facts of that snapshot
	Survived    bool              `json:"survived,omitempty"` // see model.Rollout
	Disputed    bool              `json:"disputed,omitempty"` // see model.Rollout
}

// BackupsTaken returns the backups that the rollout took before its migration. It returns nil until all of them have succeeded.
func (p Progress) BackupsTaken() []model.MigrationBackup {
	if len(p.Backups) == 0 || p.Backups[0].At.IsZero() {
		return nil
	}
	return p.Backups
}

// Replaced identifies the revision that a rollout replaces, for the rollout's receipt.
type Replaced struct {
	Version  string `json:"version,omitempty"`
	Revision string `json:"revision,omitempty"`
}

// SameReleaseSQL is an SQL condition that checks whether a rollout's release is still the one that it deployed. It is false if
// the release was deleted and recreated under the same version with different files. The alias r must refer to forge.rollouts.
const SameReleaseSQL = `forge.same_release(r.project, r.version, r.release_ordinal, r.revision)`

// RevisionSQL is an SQL expression for a rollout's revision. The query must give forge.rollouts the alias r.
const RevisionSQL = `(r.revision || jsonb_strip_nulls(jsonb_build_object(
  'image_digest', r.progress->>'image_digest', 'visitor', r.progress->'visitor', 'addresses', r.progress->'addresses')))`

// RolloutsSQL selects the columns of Rollout from forge.rollouts r.
const RolloutsSQL = `
SELECT r.id, r.ordinal, r.environment, coalesce(r.restore->>'action', r.action), coalesce(r.instance, ''), coalesce(` + RevisionSQL +
	` - 'files', '{}'), coalesce(r.revision->>'files_digest', ''),
       r.selector, r.policy, r.requested_by, r.requested_at, coalesce(r.aborted_by, ''), r.state, r.progress, coalesce(r.number, 0), r.finished_at,
       coalesce(r.undoes, ''), EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.state IN ('waiting', 'running', 'live')),
       EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.requested_by = 'watch' AND u.state IN ('refused', 'aborted')),
       coalesce(r.revision->'skipped_secrets', 'null'), r.restore, coalesce(r.commit, ''),
       coalesce(r.revision->'dropped_volumes', 'null'), coalesce(r.revision->'overlay', '{}'), r.variable_change,
       coalesce(CASE WHEN r.finished_at IS NULL AND r.revision ? 'pull' AND NOT r.progress ? 'image_digest'
                     THEN forge.bound_digest(r.environment, r.release_ordinal, r.revision->'service'->>'image') END, ''),
       CASE WHEN r.state = 'waiting' THEN forge.had_plain_probes(r.release_ordinal) ELSE false END,
       CASE WHEN r.state = 'waiting' OR (r.state, r.action) = ('live', 'rollback') AND NOT r.progress ? 'visitor'
            THEN forge.last_visitor(r.environment, r.release_ordinal) END,
       r.undo, coalesce(` + promoter.SQL + `, '')
  FROM forge.rollouts r `

// Document returns the rollout as the API lists it.
func (r Rollout) Document() model.Rollout {
	doc := model.Rollout{
		ID: r.ID, Environment: r.Environment, Action: r.Action, Version: r.Revision.Version, Revision: r.Revision.ID, State: r.State, Phases: r.Progress.Phases,
		Reason: r.Progress.Reason, Absent: r.Progress.Absent, RequestedBy: r.RequestedBy, RequestedAt: r.RequestedAt,
		AbortedBy: r.AbortedBy, FinishedAt: r.FinishedAt, Undone: r.Undone,
		SkippedSecrets: r.Skipped, Commit: r.Commit, Backups: r.Progress.BackupsTaken(), DroppedVolumes: r.DroppedVolumes,
		PromotedBy: r.PromotedBy,
	}
	if part := r.UndoPart(); part != nil {
		doc.PartOfUndo = part.ID
	}
	if r.VariableChange != nil {
		doc.Variables = r.VariableChange.Names
	}
	if r.Restore != nil {
		doc.To, doc.Snapshot = r.Restore.To, r.Progress.Snapshot
		doc.SnapshotTime, doc.Survived = r.Progress.Restored.Time, r.Progress.Survived
		doc.Disputed, doc.Closes = r.Progress.Disputed, r.StoppedUsers()
	}
	if r.State == model.Running {
		doc.Phase = r.Progress.Phase
	}
	if until := r.Progress.BeforeUntil; doc.Phase == model.Revert && !until.IsZero() {
		doc.Reason += fmt.Sprintf("; it waits for the `before` command to finish on %s, until %s at the latest",
			r.Progress.Hosts[0], until.UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	return doc
}
