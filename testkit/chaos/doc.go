// Package chaos injects faults that are drawn from a seed into fleets of real processes.
//
// Its tests are built with the tag chaos only (`make chaos`); FORGEYARD_CHAOS_MINUTES bounds their time and
// FORGEYARD_CHAOS_SEED replays the draw of a run.
package chaos
