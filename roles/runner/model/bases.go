// This file defines the label by which an agent announces that it caches base source trees.

package model

// FeatureBases is the label of an agent that can rebuild a source tree from a cached base archive plus changes. No job
// requires it.
const FeatureBases = "forgeyard:bases"
