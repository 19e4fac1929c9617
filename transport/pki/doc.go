// Package pki issues, loads and verifies the certificates of nodes, agents and admins.
// Each names its cluster, kind and id in exactly one URI.
//
// Start at [Authority] for issuing, and at [Identity.Verify] for checking a peer.
package pki
