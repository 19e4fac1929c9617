// This file defines the label of agents that cache the bases of sources.

package model

// FeatureBases is carried by an agent that can assemble a source from a base and the changes to it. No job asks for
// it: for any other agent, the daemon assembles the source.
const FeatureBases = "forgeyard:bases"
