// This file names the schemas. Generated clients name their types after them, so the names stay when a Go type moves.

package openapi

import (
	"path"
	"reflect"
	"strings"
)

// packageOf is the path of a type's package within the module.
func packageOf(t reflect.Type) string {
	return strings.TrimPrefix(t.PkgPath(), "github.com/forgeyard/forgeyard/")
}

// qualified returns a type's name prefixed by its subsystem, such as release.History. The Go package name would not do,
// because several inner packages have the same name.
func qualified(t reflect.Type) string {
	pkg := packageOf(t)
	owner := path.Base(pkg)
	switch rest, inRoles := strings.CutPrefix(pkg, "roles/"); {
	case inRoles:
		owner, _, _ = strings.Cut(rest, "/")
	case pkg == "cluster/diagnosis":
		owner = "doctor"
	case pkg == "cluster/model" && releasedNames[t.Name()] != "":
		return releasedNames[t.Name()]
	case pkg == "cluster/model":
		owner = "cluster"
	}
	return owner + "." + t.Name()
}

// releasedNames maps types of cluster/model to the schema names under which earlier Forgeyard versions published them.
var releasedNames = map[string]string{
	"ActivateRequest":         "admin.ActivateRequest",
	"Activation":              "admin.Activation",
	"ActorInfo":               "actors.ActorInfo",
	"ActorKind":               "actors.Kind",
	"ActorScan":               "actors.Scan",
	"AddRequest":              "membership.AddRequest",
	"Added":                   "membership.Added",
	"AgentCertificate":        "admin.AgentCertificate",
	"AuditEntry":              "audit.Entry",
	"AuditList":               "audit.List",
	"Certificates":            "admin.Certificates",
	"Change":                  "admin.Change",
	"ChannelPointer":          "store.Channel",
	"CommitStamp":             "store.Stamp",
	"EventData":               "client.EventData",
	"ConsoleLink":             "console.Link",
	"ConsoleLinkRequest":      "console.LinkRequest",
	"DatabaseInspection":      "store.Inspection",
	"DatabaseRecovery":        "dbrecovery.Plan",
	"DatabaseRecoveryRequest": "dbrecovery.Request",
	"Forest":                  "actors.Forest",
	"Maintenance":             "admin.Maintenance",
	"MaintenanceChange":       "admin.MaintenanceChange",
	"MaintenanceRequest":      "admin.MaintenanceRequest",
	"MemberRequest":           "admin.Request",
	"MemberVersion":           "features.Member",
	"NodeCertificate":         "admin.NodeCertificate",
	"Owner":                   "admin.Owner",
	"PairSupport":             "features.Support",
	"Placement":               "admin.Placement",
	"Position":                "raftnode.Position",
	"PromoteRequest":          "membership.PromoteRequest",
	"Promoted":                "membership.Promoted",
	"Quorum":                  "membership.Quorum",
	"RevokeRequest":           "admin.RevokeRequest",
	"Revoked":                 "admin.Revoked",
	"RotateRequest":           "admin.RotateRequest",
	"Rotated":                 "admin.Rotated",
	"SnapshotExport":          "raftrecovery.Export",
	"SnapshotList":            "raftrecovery.SnapshotList",
	"StoreChoices":            "storesite.Choices",
	"StoreRecovery":           "storesite.Plan",
	"StoreRecoveryRequest":    "storesite.Request",
	"StoreSite":               "storesite.Site",
	"StoreSurvey":             "storesite.Survey",
	"StoredSnapshot":          "raftnode.StoredSnapshot",
	"Support":                 "admin.Support",
	"TrustRequest":            "membership.TrustRequest",
	"Trusted":                 "membership.Trusted",
	"Verdict":                 "membership.Verdict",
	"Version":                 "server.Version",
	"VersionPair":             "features.Pair",
	"Versions":                "features.Report",
}
