// This file describes the rules that hosts keep after a restore of the database.

package model

// Rule names one of the two rules that decide who may visit an environment.
type Rule string

// These are the rules of an environment.
const (
	AccessRule      Rule = "access"
	MaintenanceRule Rule = "maintenance"
)

// KeptRule is a change of an access rule or of maintenance that a restored database has lost. The host keeps enforcing it until the rule is set again.
type KeptRule struct {
	Host string `json:"host"`
	Rule Rule   `json:"rule"`
	On   bool   `json:"on"` // false if the change has removed the rule
}

// Explain says what the host does, and how to store the same rule in the database again.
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
