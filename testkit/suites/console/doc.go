// Package console opens the console in headless Chromium against a fleet of real processes, and checks the traces,
// metrics and alert rules of that fleet.
//
// FORGEYARD_SCREENSHOTS names a directory for a picture of every page, in both themes. FORGEYARD_AXE names axe-core's
// axe.min.js, which then checks every page too.
package console
