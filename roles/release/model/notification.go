// This file contains the documents of notifications.

package model

import "time"

// News is the kind of a notification.
type News string

// The kinds of notification.
const (
	BranchBroken        News = "branch.broken" // a failure on the default branch or in one of its schedules
	BranchMended        News = "branch.mended"
	RolloutReverted     News = "rollout.reverted"
	RolloutRolledBack   News = "rollout.rolled_back"
	EnvironmentMended   News = "environment.mended"
	EnvironmentRestored News = "environment.restored" // the environment's volumes were restored from a backup
	MaintenanceBegan    News = "maintenance.began"    // the notification is about an environment, not the cluster
	MaintenanceEnded    News = "maintenance.ended"
	ApprovalWanted      News = "approval.wanted"
	// GateHeld means that a promotion is waiting at its gate for a disconnected host. That host has not
	// yet reported that the version passed its watch period.
	GateHeld            News = "gate.held"
	TaskFailed          News = "task.failed" // also sent for tasks that were lost or missed their schedule
	TaskMended          News = "task.mended"
	CertificateFailed   News = "certificate.failed"
	CertificateMended   News = "certificate.mended"
	CertificateExpiring News = "certificate.expiring" // applies to certificates supplied with tls: own
	CertificateReplaced News = "certificate.replaced"
	// ServiceFailing means that, after a rollout's watch period, a service keeps crashing, is unhealthy,
	// serves another version, or fails most requests.
	ServiceFailing News = "service.failing"
	ServiceMended  News = "service.mended"
	HostLost       News = "host.lost" // the notification is about the host's environment
	HostMended     News = "host.mended"
	// DiskLow means that a host's disk is nearly full. Its subject is an environment that uses the disk, or the host if there is none.
	DiskLow       News = "disk.low"
	DiskMended    News = "disk.mended"
	FleetFailing  News = "fleet.failing" // the health checks have found a failure of the fleet itself
	FleetWarning  News = "fleet.warning" // the health checks warn of a coming failure
	FleetMended   News = "fleet.mended"
	FleetRestored News = "fleet.restored" // the fleet was restored from a backup, or its database or quorum was recovered
	TestNews      News = "test"
)

// Notification is a change that is reported to users. Its text fields are untrusted.
type Notification struct {
	ID      string    `json:"id"` // stays the same when the delivery is retried
	At      time.Time `json:"at"`
	Kind    News      `json:"kind"`
	Subject string    `json:"subject,omitempty"` // the environment, channel, schedule, task or domain
	Project string    `json:"project,omitempty"`
	Version string    `json:"version,omitempty"`
	Cause   string    `json:"cause,omitempty"`
	Link    string    `json:"link,omitempty"` // a link to the console

	// The following fields are set if the notification reports a problem found by `forgeyard cluster
	// doctor`. Summary is set only if the problem concerns the fleet itself.
	Code    string `json:"code,omitempty"` // the problem's error code
	Summary string `json:"summary,omitempty"`
	Fix     string `json:"fix,omitempty"`
	Down    bool   `json:"down,omitempty"` // no host is known to serve the environment
	// AlarmOpen is set in good news about an environment if another of its alarms is open when the message is delivered.
	AlarmOpen bool `json:"alarm_open,omitempty"`

	// These fields are set if the notification is about a disk, or about a host that several environments have lost.
	Host         string   `json:"host,omitempty"`
	Disk         string   `json:"disk,omitempty"`         // the path of a folder on the disk
	Environments []string `json:"environments,omitempty"` // the live environments that depend on the disk

	// These fields are absent if the version was not created by a build.
	Repository string `json:"repository,omitempty"`
	Ref        string `json:"ref,omitempty"`
	Commit     string `json:"commit,omitempty"`
	Title      string `json:"title,omitempty"`
	Author     string `json:"author,omitempty"`

	Deliveries []NotificationDelivery `json:"deliveries,omitempty"` // only in the API's answers
}

// NotificationDelivery is the state of one notification's delivery to one receiver.
type NotificationDelivery struct {
	Receiver string     `json:"receiver"`
	State    State      `json:"state"` // Pending, Published or Failed
	Attempts int        `json:"attempts"`
	Detail   string     `json:"detail,omitempty"` // why the last attempt failed
	RetryAt  *time.Time `json:"retry_at,omitempty"`
}

// NotificationList lists the newest notifications, and the receivers that are configured on the responding daemon.
type NotificationList struct {
	Meta
	Notifications []Notification `json:"notifications"`
	Receivers     []string       `json:"receivers"`
}

// NotificationTest is the body of POST /v1/notifications/test.
type NotificationTest struct {
	Receiver string `json:"receiver,omitempty"` // if absent, all receivers are tested
}
