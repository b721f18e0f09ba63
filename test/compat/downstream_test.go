package compat

import (
	"sync"
	"testing"
)

// TestAHierarchyOfBothVersions has a cluster of one version join a parent of the other, and follow its root rotation.
// The cluster first follows a rotation of the bundle key.
func TestAHierarchyOfBothVersions(t *testing.T) {
	t.Parallel()
	var wg sync.WaitGroup // the cases mostly wait, so they share one slot of -parallel
	defer wg.Wait()
	for name, releasedParent := range map[string]bool{"released parent": true, "current parent": false} {
		wg.Go(func() {
			t.Run(name, func(t *testing.T) {
				parent, currentParent := newSite(t)
				releasedChild, child := newSite(t)
				if !releasedParent {
					parent = currentParent
					child = releasedChild
				}
				parent.configureServer("server", sqlite, shortLived)
				parent.run("authority init" + c)
				parent.startServer()
				parent.invite("east", child, shortLived)
				child.startServer()
				child.start("agent", "agent", "/readyz")
				parent.run("bundle-key rotate --wait" + c)
				parent.rotateRoot(c, []*workload{child.watch("agent.sock")})

				parent.await("revoke " + workloadID + c)
				child.await("revoke list"+c, workloadID)
			})
		})
	}
}
