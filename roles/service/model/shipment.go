// This file defines what forgeyard ship tells the daemon about its request.

package model

// Shipment describes where a request to deploy or promote comes from. The daemon refuses the request if its commit was
// rolled back, if a newer pipeline has shipped, or if the image that it keeps has been replaced.
type Shipment struct {
	Environment string `json:"environment"`      // the environment that is to run the version
	Commit      string `json:"commit,omitempty"` // the full hash of the commit that was built
	// Pipeline is the number of the CI pipeline. Within one Repository, a later pipeline has a higher number.
	Pipeline     int64  `json:"pipeline,omitempty"`
	Repository   string `json:"repository,omitempty"`
	KeepsImageOf string `json:"keeps_image_of,omitempty"` // the live version, if the new one has taken its image
}

// CheckKeptImage returns an error if deploying the version shipped would bring back an image that the version next is replacing.
func (s Shipment) CheckKeptImage(next, shipped string) error {
	if s.KeepsImageOf == "" || next == "" || next == s.KeepsImageOf || next == shipped {
		return nil
	}
	return ErrState.Because("version %s is replacing %.140s, so --keep-image would reuse the image of the replaced version; nothing was deployed",
		next, s.KeepsImageOf).
		Hinted("repeat the command when that rollout has finished; see: forgeyard env status %s", s.Environment)
}
