// This file applies the commands that concern the whole cluster: its creation, its maintenance state and its feature
// version.

package fsm

func (c InitCluster) apply(b *body, _ entry) (Result, *Rejection) {
	if !b.ClusterID.IsZero() {
		return Result{}, reject(RejectInitialised, "the cluster is %s and its id never changes", b.ClusterID)
	}
	founder := c.Founder
	founder.Role, founder.State = Voter, Active
	b.ClusterID, b.ClusterName = c.ClusterID, c.Name
	b.Generation = FirstGeneration
	b.Maintenance = Normal
	b.Config.Members = []Member{founder}
	b.Config.Version++
	return Result{}, nil
}

func (c SetMaintenance) apply(b *body, _ entry) (Result, *Rejection) {
	if c.ExpectedEpoch != b.MaintenanceEpoch {
		return Result{}, staleEpoch("maintenance", c.ExpectedEpoch, b.MaintenanceEpoch)
	}
	if c.State == b.Maintenance {
		return Result{Epoch: b.MaintenanceEpoch, NoOp: true}, nil
	}
	b.Maintenance, b.MaintenanceNote, b.MaintenanceEpoch = c.State, MaintenanceNote{}, b.nextEpoch()
	return Result{Epoch: b.MaintenanceEpoch}, nil
}

func (c ActivateFeature) apply(b *body, _ entry) (Result, *Rejection) {
	if c.Expected != b.Feature {
		return Result{}, reject(RejectStaleEpoch, "feature version %d is active, not %d", b.Feature, c.Expected)
	}
	for _, m := range b.Config.Members {
		if m.Role == Voter && !m.Protocol.supports(c.Feature) {
			return Result{}, reject(RejectUnsupported, "voter %s supports feature versions up to %d, not %d",
				m.Node, m.Protocol.Max, c.Feature)
		}
	}
	b.Feature, b.Schema = c.Feature, schemaOf(c.Feature)
	return Result{}, nil
}

// supports reports whether a binary with this version range may run while feature version f is active.
// Min is not checked, because a binary supports every earlier feature version.
func (r VersionRange) supports(f FeatureVersion) bool { return uint32(f) <= r.Max }
