// Package executor runs the steps of one attempt below a supervisor process, enforces
// its limits and kills its whole process tree. [Process] is the agent's side and
// [Supervise] the supervisor's.
package executor
