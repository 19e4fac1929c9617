// Package supervisor is the process between an agent and the steps of one attempt: it starts
// them, enforces their limits and kills their whole process tree.
//
// It imports only the standard library and x/sys, so that Go initializes it before most of
// the program; see [AtInit].
package supervisor
