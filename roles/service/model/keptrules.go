// This file defines how the API reports access and maintenance rules that were lost in a database restore, but that hosts still enforce.

package model

// Rule identifies a restriction on who may visit an environment: either its access rule or its maintenance mode.
type Rule string

// These are the values of Rule.
const (
	AccessRule      Rule = "access"
	MaintenanceRule Rule = "maintenance"
)

// KeptRule reports that a host's access or maintenance rule is newer than the database's, because the
// database was restored from a backup. The host keeps its own version until a user sets the rule again.
type KeptRule struct {
	Host string `json:"host"`
	Rule Rule   `json:"rule"`
	On   bool   `json:"on"` // true if the host enforces the rule, and false if the host knows that the rule was removed
}

// Explain returns two messages for the operator. The first says how the host's rule differs from the
// restored database. The second says how to make them agree again.
func (k KeptRule) Explain(environment string) (state, fix string) {
	switch {
	case k.Rule == MaintenanceRule && k.On:
		return k.Host + " is still in maintenance, of which the restored database has no record",
			"when the work is done: forgeyard env maintenance off " + environment
	case k.Rule == MaintenanceRule:
		return k.Host + " serves visitors, because the maintenance ended after the backup", "record its end: forgeyard env maintenance off " + environment
	case k.On:
		return k.Host + " keeps an access rule or password that the restored database lacks",
			"store the present password again if there is one, and apply the present file: forgeyard env set FILE"
	}
	return k.Host + " admits everybody, because the access rule was removed after the backup", "apply the present file: forgeyard env set FILE"
}
