// Package access describes HTTP routes, their callers and the callers' permissions. Each package exports its routes as
// values. The server mounts them, and rejects callers that lack a route's permission.
package access

import (
	"net/http"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Permission is what a caller must hold to use a route. No permission implies another.
type Permission string

// These permissions cover the cluster, and its runs, jobs and agents.
const (
	Public             Permission = "" // only for the few routes on the server's list of public routes
	ClusterRead        Permission = "cluster.read"
	ClusterManage      Permission = "cluster.manage"
	ClusterMaintenance Permission = "cluster.maintenance"
	ClusterRecover     Permission = "cluster.recover"
	RunSubmit          Permission = "run.submit"
	RunRead            Permission = "run.read"
	RunCancel          Permission = "run.cancel"
)

// The permissions of releases.
const (
	ReleaseRead    Permission = "release.read"
	ReleaseCreate  Permission = "release.create"
	ReleasePromote Permission = "release.promote" // ReleasePromote also permits retrying, rolling back and cancelling a promotion.
	ReleaseApprove Permission = "release.approve"
	ReleaseManage  Permission = "release.manage" // change channels, give up a stuck promotion
)

// The permissions of deployments.
const (
	DeployRead  Permission = "deploy.read"
	DeployApply Permission = "deploy.apply" // DeployApply also permits planning, aborting and rolling back a deployment.
	HookCall    Permission = "hook.call"
)

// The permissions of repositories and builds.
const (
	BuildRead    Permission = "build.read"  // BuildRead also permits reading repositories.
	BuildStart   Permission = "build.start" // BuildStart also permits rerunning a build.
	BuildCancel  Permission = "build.cancel"
	BuildApprove Permission = "build.approve" // approve the build of a fork's commit
	RepoManage   Permission = "repo.manage"
)

// These permissions cover environments and their services.
const (
	EnvRead   Permission = "env.read"   // EnvRead also permits reading rollouts, hosts and the services' output.
	EnvDeploy Permission = "env.deploy" // EnvDeploy also permits aborting, rolling back, restarting and stopping.
	EnvManage Permission = "env.manage" // set and delete environments, label and remove hosts
	EnvExec   Permission = "env.exec"   // run any command with a service's secrets and data
	// EnvPreview permits shipping, reading and deleting previews, and nothing else.
	EnvPreview Permission = "env.preview"
)

// These are the permissions for stored secrets. Neither permits reading a secret's value.
const (
	SecretRead   Permission = "secret.read"   // list the secrets' names and versions
	SecretManage Permission = "secret.manage" // set and remove secrets
)

// Permissions lists Forgeyard's own permissions.
func Permissions() []Permission {
	return []Permission{RunSubmit, RunRead, RunCancel, ClusterRead, ClusterManage, ClusterMaintenance, ClusterRecover,
		ReleaseRead, ReleaseCreate, ReleasePromote, ReleaseApprove, ReleaseManage, DeployRead, DeployApply, HookCall,
		BuildRead, BuildStart, BuildCancel, BuildApprove, RepoManage, EnvRead, EnvDeploy, EnvManage, EnvExec,
		EnvPreview, SecretRead, SecretManage}
}

// Known reports whether p is one of Forgeyard's built-in permissions.
func (p Permission) Known() bool { return slices.Contains(Permissions(), p) }

var customPermission = lazyregexp.New(`^[a-z][a-z0-9_]{0,31}\.[a-z][a-z0-9_]{0,31}$`)

// Custom reports whether p is a valid name for a permission defined by a program that embeds Forgeyard. It must have the form AREA.VERB,
// with an AREA that Forgeyard does not use. The area "secret" is allowed for compatibility, because Forgeyard did not always use it.
func (p Permission) Custom() bool {
	area, _, _ := strings.Cut(string(p), ".")
	inArea := func(own Permission) bool { return strings.HasPrefix(string(own), area+".") }
	return customPermission.MatchString(string(p)) && (area == "secret" || !slices.ContainsFunc(Permissions(), inArea))
}

// PermissionNames returns the list of permissions as text for messages.
func PermissionNames() string {
	var names []string
	for _, p := range Permissions() {
		names = append(names, string(p))
	}
	return strings.Join(names, ", ")
}

// Route is one HTTP endpoint. The server enforces its fields before it calls the handler, so the handler can assume
// that the caller has the permission.
type Route struct {
	Method     string
	Pattern    string // net/http pattern without the method, e.g. "/v1/runs/{id}"
	Permission Permission
	Handler    http.Handler

	// Scope tells which resource a request is about. A caller whose permission covers only some resources, such
	// as one repository, may use the route for those. If Scope is nil, such callers cannot use the route at all.
	Scope *Scope
	// Previews opens the route to a caller who has only EnvPreview. Its Name returns the result of [Project] for a
	// request that concerns only previews, and otherwise "".
	Previews *Scope

	// Upload is the maximum body size in bytes of a route that takes an upload instead of JSON. Zero means a JSON route, to
	// which the server's body limit applies. An upload does not time out as long as data keeps arriving.
	Upload int64
	// Unparsed marks an upload whose handler stores the body without parsing it. Small uploads of this
	// kind need little memory, so the server allows more of them at a time.
	Unparsed bool
	// LargeBody raises the server's body limit, in bytes, for a route that is not an upload. The usual request
	// deadlines still apply.
	LargeBody int64
	// Stream marks a response that may last indefinitely, such as server-sent events. Each write has its own deadline,
	// and the request's context is cancelled when the server stops.
	Stream bool

	// Form marks a route that takes an HTML form. Another website can make a browser submit such a form, so its handler must check a CSRF token or a
	// credential that browsers do not add.
	Form bool

	// Activity is the kind of work that the route starts. The server refuses the request in the maintenance states that
	// forbid it.
	Activity Activity
	// Audit is the name, such as "cluster.drain", under which the server writes each authenticated request to the audit log.
	Audit string
	// StepUp requires the administration socket or an admin certificate in addition to the permission.
	StepUp bool

	// Doc describes the route in the OpenAPI document.
	Doc *Doc
}
