package phases

import "github.com/chancery-project/chancery/ca/document"

// A cluster that was restored, or has missed a rotation, may sign under a root that the parent has removed. The other
// clusters then reject all that it issues, so its rotation gets a deadline that has passed, as after a compromise. That
// deadline ends once the new root signs: the old root is not stolen, and stays until its leaves are replaced.

// stranded returns the root that signs here if the parent has removed it, and otherwise "". A CA that joins with a
// root of its own is not stranded: its workloads have no peers in the other clusters yet. Nor is one that
// moves to another parent, which may have to wait for its siblings.
func (f *follower) stranded() string {
	root := f.activeRoot().ID
	r := f.s.Rotation
	wasListed := f.before != nil && f.before.Pin == f.p.Pin && f.before.Root(root) != nil
	noticedEarlier := r != nil && r.FromRoot == root && catchingUp(r)
	if f.p.Root(root) == nil && (wasListed || noticedEarlier) {
		return root
	}
	return ""
}

// hurry sets the deadline of the rotation that leaves a stranded root.
func (f *follower) hurry(root string) {
	r := f.s.Rotation
	if root == "" || r == nil || r.FromRoot != root || r.Reason == document.ReasonCompromised || catchingUp(r) {
		return
	}
	r.Reason = document.ReasonNow
	r.Deadline = f.now.UTC()
	f.event("rotation %s does not wait for absent consumers, because the parent has removed root %s", r.ID, root)
}
