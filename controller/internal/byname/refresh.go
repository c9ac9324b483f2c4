package byname

import "github.com/shoal-project/shoal/api/v1alpha1"

// fitToRefresh gives a packed model the room of its next commit, also if it has no Pod. After the refresh, it takes back
// what the new commit does not need.
func (p *planner) fitToRefresh(md *v1alpha1.ModelDistribution) {
	s := &md.Status
	switch {
	case !isOwn(md) || s.Digest == "" || md.Spec.MaxBytes == nil:
	case s.NeededBytes > *md.Spec.MaxBytes:
		wanted := p.counted.with(md.Name, version{versionOf(md).model, min(max(s.NeededBytes, s.Bytes), maxBytes)})
		if s.NeededBytes <= reserved(md) || p.bytesFit(wanted) {
			md.Spec.MaxBytes, p.counted = new(s.NeededBytes), wanted
		}
	case s.Refreshed != "" && s.Refreshed == md.Annotations[v1alpha1.RefreshAnnotation] && s.RefreshError == "":
		md.Spec.MaxBytes = new(min(*md.Spec.MaxBytes, s.Bytes))
	}
}
