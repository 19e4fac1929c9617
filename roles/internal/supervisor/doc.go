// Package supervisor is the process between an agent and the steps of one attempt: it starts
// them, enforces their limits and kills their whole process tree. A host's keeper runs services
// below it too, in which case the keeper plays the agent's role.
//
// It imports only the standard library and x/sys, so that Go initializes it before most of
// the program; see [AtInit].
package supervisor
