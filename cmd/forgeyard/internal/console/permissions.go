// This file decides what a page offers, and notes each permission for whose lack it leaves something out. The page then
// names them. The API enforces the permissions.

package console

import (
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

func (v *visit) caller() access.Caller { return access.CallerOf(v.request.Context()) }

// lacking returns a permission as a token would have it, or "" if the caller has it. name is "" for a permission that
// cannot be limited.
func lacking(who access.Caller, p access.Permission, name string) string {
	switch {
	case who.MayOn(p, name):
		return ""
	case name == "":
		return string(p)
	}
	return string(p) + ":" + strings.TrimSuffix(name, "/")
}

// secretOwner returns the name for which the caller needs a permission for secrets. One for a project covers its
// environments.
func secretOwner(who access.Caller, p access.Permission, s secret.Scope) string {
	if s.Repository != "" {
		return "repo/" + s.Repository
	}
	if project := "env/" + path.Dir(s.Environment); who.MayOn(p, project) {
		return project
	}
	return "env/" + s.Environment
}

// may reports whether the visitor has a permission, and notes it otherwise.
func (v *visit) may(p access.Permission, name string) bool {
	lack := lacking(v.caller(), p, name)
	if lack != "" && !slices.Contains(v.lacks, lack) {
		v.lacks = append(v.lacks, lack)
	}
	return lack == ""
}

// maySomewhere is like may, for a list that has whatever the visitor may see.
func (v *visit) maySomewhere(p access.Permission) bool {
	return v.caller().MaySomewhere(p) || v.may(p, "")
}

// MayOn reports whether the visitor has a permission for a repository, a channel or an environment.
func (v view) MayOn(p access.Permission, name string) bool {
	return v.visit != nil && v.visit.may(p, name)
}

// May is like MayOn, for a permission that cannot be limited.
func (v view) May(p access.Permission) bool { return v.MayOn(p, "") }

// MayManageSecrets is like MayOn, for the secrets of a repository or an environment.
func (v view) MayManageSecrets(s secret.Scope) bool {
	return v.MayOn(access.SecretManage, secretOwner(v.Caller, access.SecretManage, s))
}

// Lacks returns the permissions that have been noted so far.
func (v view) Lacks() []string {
	if v.visit == nil {
		return nil
	}
	return v.visit.lacks
}
